"""Teams: a member asks its team server for rules, pages and files."""
