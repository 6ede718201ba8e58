"""Health checks for brokers, nodes and queues.

Results are numbers. The detectors in brokers.problems.detection turn them into findings.
"""
