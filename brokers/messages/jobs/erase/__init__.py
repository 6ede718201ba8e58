"""Erases every copy of a message."""
