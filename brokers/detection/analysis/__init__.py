"""Finds the unhealthy queues of a snapshot, once for all detectors and alert rules."""
