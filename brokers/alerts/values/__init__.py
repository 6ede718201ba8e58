"""Reads the metric values that alert rules compare."""
