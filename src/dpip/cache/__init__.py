"""A cached index: when to ask for its pages, and how its files are downloaded."""
