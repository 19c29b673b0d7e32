"""Rules that select the projects, releases and files of a mirror."""
