"""Measures consumer lag: the age of a queue's oldest message."""
