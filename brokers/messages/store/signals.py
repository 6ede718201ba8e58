"""Signals of the archive. Both are sent inside the transaction, with `broker_id`, `vhost` and `queue`."""

from django.dispatch import Signal

# Messages from a queue were added to the open archive. Further arguments: `ids` and `messages`.
# Undo copies that are put back are not arrivals, so they send only `archive_changed`.
messages_stored = Signal()
# Messages entered or left the archive in any way. `is_append=True` means that new rows are the only change.
archive_changed = Signal()
