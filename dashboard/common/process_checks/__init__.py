"""Checks Redis and the processes that share it. Pages use the results to explain why polling has stopped."""
