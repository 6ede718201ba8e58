"""Benchmarks of pages, charts, live updates and the gateway."""
