"""Benchmarks of what polling costs Warren and the broker."""
