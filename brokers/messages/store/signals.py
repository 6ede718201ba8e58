"""Signals of the store. Both are sent inside the transaction, with `broker_id`, `vhost` and `queue`."""

from django.dispatch import Signal

# Messages from a queue were added to the open archive. Further arguments: `ids` and `messages`.
# Undo copies that are put back are not arrivals, so they send only `store_changed`.
messages_stored = Signal()
# Messages with this `reason` were erased or damaged, or entered or left the archive. `is_append=True` means that new
# archived messages are the only change.
store_changed = Signal()
