"""Signals for the layers above."""

from django.dispatch import Signal

# An interrupted read's raised limit was saved as an operator policy. Arguments: `broker` and `policy`.
limit_policy_kept = Signal()
