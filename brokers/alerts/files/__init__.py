"""Imports and exports alert rules as YAML, and converts Prometheus rules."""
