"""Polls brokers."""

# The Celery tasks that `dispatch` sends.
POLL_TASK = "brokers.collect.tasks.poll"
DEFINITIONS_TASK = "brokers.collect.tasks.definitions"
