"""Moves messages out of a queue without losing any. `sending.mover` describes the steps."""
