"""The fleet: nodes that find each other, and share bytes without trusting each other."""
