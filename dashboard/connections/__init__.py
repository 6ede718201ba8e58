"""Connections, channels and publishers."""
