"""Watches what consumers do with a replay's messages."""
