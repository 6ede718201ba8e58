"""Decides which requests to make and how often, to keep the load on each broker low."""
