"""Peeks at a queue or a stream, and leaves its messages in place."""
