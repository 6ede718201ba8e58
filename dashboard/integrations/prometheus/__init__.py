"""The metrics at /metrics."""
