"""Archives as files: strict readers of zip and tar, and stores of whole archives by SHA-256."""
