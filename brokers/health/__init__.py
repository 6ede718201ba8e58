"""Health checks for brokers, nodes and queues.

Results are codes and numbers. dashboard.problems.queries.health turns them into text.
"""
