"""Archives in blocks: split into shared content, and rebuilt byte for byte."""
