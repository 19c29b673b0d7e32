"""Teams: a member asks its team's node for rules, pages and files."""
