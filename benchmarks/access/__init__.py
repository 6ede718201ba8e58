"""Benchmarks of the permission audit and usage recording."""
