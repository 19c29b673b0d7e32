"""Commands that install and resolve packages."""
