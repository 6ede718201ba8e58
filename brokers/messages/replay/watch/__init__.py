"""Follows a replay's messages after the broker has confirmed them, to learn whether they were processed."""
