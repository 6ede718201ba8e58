"""Search and the command palette: objects, pages and actions by name."""
