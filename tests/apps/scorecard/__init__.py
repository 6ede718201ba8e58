"""Runs healthy workloads and incidents, and scores Warren's notifications. See benchmarks/README.md."""
