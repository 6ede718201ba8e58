"""Predicts what a job would do."""
