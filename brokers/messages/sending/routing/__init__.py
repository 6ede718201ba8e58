"""Finds where a message failed, and the route that leads there."""
