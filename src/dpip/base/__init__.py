"""What the libraries and the core stand on: errors, operating systems, and the HTTP client."""
