"""Decides which channels are notified about a problem, and when."""
