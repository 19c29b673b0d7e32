"""Package news: published, received, checked and imported."""
