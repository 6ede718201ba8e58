"""Slowdowns with known causes, against which the explanation of "Falling behind" is scored."""
