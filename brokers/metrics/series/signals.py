"""Signals sent when new snapshots and definitions are stored."""

from django.dispatch import Signal

# Sent by the polling process after a snapshot is committed, with `broker_id` (int) and `directory` (an up-to-date
# brokers.registry.slots.ObjectIndex, which receivers must not modify).
snapshot_stored = Signal()

# Sent by the refreshing process after a broker's definitions are stored, with `broker_id` (int).
definitions_read = Signal()

# Sent just before `definitions_read`, with the broker's responses: `broker`, `definitions` (BrokerDefinitions in
# brokers.polling.definitions.fetch) and `began_ms`.
definitions_fetched = Signal()
