"""The time range of a page."""
