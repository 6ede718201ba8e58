"""Signals sent when definitions are stored."""

from django.dispatch import Signal

# Sent by the refreshing process after a broker's definitions are stored, with `broker_id` (int).
definitions_read = Signal()

# Sent just before `definitions_read`, with the broker's responses: `broker`, `definitions` (BrokerDefinitions in
# brokers.polling.definitions.fetch) and `began_ms`.
definitions_fetched = Signal()
