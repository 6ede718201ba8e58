"""The list of queues."""
