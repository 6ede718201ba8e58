"""Sends known traffic through a real broker, and compares Warren's metrics with it."""
