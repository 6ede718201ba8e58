"""Reads queues without losing messages. Every read holds the `queue_lock` and obeys the `read_decision`."""
