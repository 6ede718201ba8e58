"""Benchmarks of definitions, the flow probe and load tests."""
