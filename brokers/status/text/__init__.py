"""Describes the health of a queue in words."""
