"""What every handler of HTTP requests needs, whether it serves packages, peers or a web page."""
