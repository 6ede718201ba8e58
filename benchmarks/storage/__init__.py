"""Benchmarks of stored history and an aged database."""
