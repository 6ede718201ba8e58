"""Predicts what a replay would do, and warns about its risks."""
