"""Brokers, load, baselines and result tables for all benchmarks."""
