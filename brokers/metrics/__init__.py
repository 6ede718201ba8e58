"""Measures: the metric registry, the values that are computed after each poll, and their history (`series`)."""
