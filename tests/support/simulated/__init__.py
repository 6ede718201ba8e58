"""Simulated brokers and their data."""
