"""Reads and parses a node's Prometheus endpoint."""
