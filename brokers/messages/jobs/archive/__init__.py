"""Moves messages from a queue's head to the archive."""
