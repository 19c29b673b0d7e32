"""Environment markers, wheel tags and target environments."""
