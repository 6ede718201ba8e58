"""Finds objects, pages and actions by name, for the search results and the command palette."""
