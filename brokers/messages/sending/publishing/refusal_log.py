"""Records which queues refused Warren's own publishes, so that detection doesn't report those messages as lost."""

import logging
from collections import Counter
from collections.abc import Iterable
from functools import cached_property
from typing import Final

from brokers.core import clock
from brokers.messages.models import RefusedPublishes
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.routing.simulation import Router, get_cc_routing_keys
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology

logger = logging.getLogger(__name__)

SAVE_EVERY_MS: Final = 1000
_KEEP_MS: Final = clock.HOUR_MS


class RefusalLog:
    """Counts the nacked messages of one vhost by queue. Call `save` while publishing, and `close` at the end."""

    def __init__(self, broker: Broker, vhost: str) -> None:
        self._broker = broker
        self._vhost = vhost
        self._unsaved: Counter[str] = Counter()
        self._saved_ms = 0

    def add(self, queues: Iterable[str]) -> None:
        """Count a nacked message for each queue on its route, because a nack doesn't name the queue."""
        self._unsaved.update(queues)

    def add_message(self, exchange: str, key: bytes, properties: bytes) -> None:
        """Count a nacked message whose queues aren't known yet."""
        name = key.decode(errors="replace")
        headers = decode_headers(properties) or ()
        if not exchange:
            self.add({name, *get_cc_routing_keys(headers)})
        elif self._router is not None and exchange in self._router:
            self.add(self._router.find_destination_queues(exchange, name, headers))

    def save(self) -> None:
        """Store the counts, unless that was done a moment ago."""
        if abs(clock.now_ms() - self._saved_ms) >= SAVE_EVERY_MS:
            self.close()

    def close(self) -> None:
        if not self._unsaved:
            return
        self._saved_ms = clock.now_ms()
        RefusedPublishes.objects.bulk_create(
            RefusedPublishes(broker=self._broker, vhost=self._vhost, queue=queue, at_ms=self._saved_ms, count=count)
            for queue, count in self._unsaved.items()
        )
        self._unsaved.clear()

    @cached_property
    def _router(self) -> Router | None:
        try:
            return fetch_topology(self._broker, self._vhost).router
        except BrokerError as error:
            logger.warning(
                "Could not read the routes of %s on %s, so a refused publish may be reported as a loss: %s",
                self._vhost,
                self._broker.name,
                error.detail,
            )
            return None


def delete_old_refusals() -> None:
    RefusedPublishes.objects.filter(at_ms__lt=clock.now_ms() - _KEEP_MS).delete()
