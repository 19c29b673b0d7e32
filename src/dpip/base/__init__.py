"""What the libraries and the core stand on.

    files/      writing, editing and unpacking files safely, and the cache directory
    git/        running git, and the names of repositories
    handlers/   what every handler of HTTP requests needs
    http/       the HTTP client
    packages/   names, hashes, versions and requirements
    pip/        the user's pip and its configuration
    secrets/    the passwords and tokens in URLs, and how to hide them
    system/     what differs between Linux, macOS and Windows
    threads/    running blocking calls in threads, for commands and for the node

The modules beside these folders serve all subjects: errors, the debug log, time-outs and back-offs,
times and units, the parser of options, names that are imported on demand, and the suffixes of
archives, which both `packages/` and `secrets/` need.
"""
