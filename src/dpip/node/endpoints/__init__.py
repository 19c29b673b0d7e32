"""The URLs that package tools request from a node."""
