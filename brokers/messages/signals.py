"""Signals for the layers above."""

from django.dispatch import Signal

# An interrupted read's raised limit was saved as an operator policy. Arguments: `broker` and `policy`.
limit_policy_kept = Signal()
# Sent with `job_id` after each check of a replay that has paused or ended.
replay_checked = Signal()

# The store sends these inside its transaction, with `broker_id`, `vhost` and `queue`.
# Messages from a queue were added to the open archive. Further arguments: `ids` and `messages`.
# Undo copies that are put back are not arrivals, so they send only `store_changed`.
messages_stored = Signal()
# Messages with this `reason` were erased or damaged, or entered or left the archive. `is_append=True` means that new
# archived messages are the only change.
store_changed = Signal()
