"""Measures how each queue's consumers are doing, such as stalled or falling behind. `state` has the rules."""
