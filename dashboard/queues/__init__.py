"""The queue list and the queue page."""
