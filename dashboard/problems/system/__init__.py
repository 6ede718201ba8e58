"""System problems: Warren's own faults.

They use the same outbox, routing and delivery as brokers' problems, but are tracked separately. They must notify
without any broker, and also when problem tracking is the task that fails.
"""
