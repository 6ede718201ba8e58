"""Benchmarks of alert rules and problems."""
