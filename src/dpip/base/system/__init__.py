"""What differs between Linux, macOS and Windows.

Other packages call these functions instead of asking which system they run on. This package imports
nothing else of dpip except `backoff` and `errors`. Most functions report failures as OSError.
"""
