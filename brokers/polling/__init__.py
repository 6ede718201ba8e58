"""Polls brokers."""

# The Celery tasks that `dispatch` sends.
POLL_TASK = "brokers.tasks.poll"
DEFINITIONS_TASK = "brokers.polling.tasks.definitions"
