"""HTTP to package indexes, as the user's pip connects: proxies, certificates, credentials."""
