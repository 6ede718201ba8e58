"""Benchmarks of installing Warren."""
