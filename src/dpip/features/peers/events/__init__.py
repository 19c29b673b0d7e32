"""Package events: published, received, checked and imported."""
