"""Selects the messages that a replay sends, and builds their properties and headers."""
