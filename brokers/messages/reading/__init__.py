"""Consumes from a queue for a peek or a job: one reader at a time, within the broker's memory."""
