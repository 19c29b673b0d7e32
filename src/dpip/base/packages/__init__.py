"""What all of dpip must read in the same way: names, hashes, versions and requirements.

Each kind of value has one reader here, which checks it where it enters
(docs/design.md#values-from-outside).
"""
