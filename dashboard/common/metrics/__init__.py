"""Reads the broker metrics that a user may see, and formats them for live-updating pages."""
