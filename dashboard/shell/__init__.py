"""Joins the features: the menu, the command palette, the list pages, live updates and the API's routes."""
