"""Counts the messages that a full queue would drop to make room for a shovel's messages."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import unquote

from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.operations.operation import Step
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.publish_losses import Arrivals
from dashboard.operations.queries.queue_counter import QueueCounter, estimate_ready_bytes

# A URI without a host, or with the default one, means the broker that runs the shovel.
# Warren can't count queues behind any other URI.
_LOCAL_URI: Final = re.compile(r"amqp://([^/@]*@)?((localhost|127\.0\.0\.1)(:5672)?)?(/(?P<vhost>[^?]*))?(\?.*)?")


def count_messages_lost_by_starting_shovel(counter: QueueCounter, step: Step) -> Iterator[Loss]:
    """Yield what the target queues would drop if this step starts a shovel. Raises BrokerError."""
    if step.operation != "shovel.declare" and (step.operation, step.values.get("component")) != (
        "parameter.set",
        "shovel",
    ):
        return
    shovel = (counter.calls.prepare_change(step).body if step.body is None else step.body).get("value")
    if not isinstance(shovel, dict) or (vhost := _parse_local_vhost(shovel.get("dest-uri"))) is None:
        return
    key = shovel.get("dest-queue", shovel.get("dest-exchange-key"))
    exchange = shovel.get("dest-exchange", "")
    count, size = _measure_source(counter, shovel)
    if count and isinstance(exchange, str):
        arrivals = Arrivals(counter, vhost, exchange)
        if isinstance(key, str):
            arrivals.add(RawMessage(exchange.encode(), key.encode(), body=bytes(size)), count)
        else:
            arrivals.add_with_any_key(count, size)
        yield from arrivals.find_losses()


def _measure_source(counter: QueueCounter, shovel: Mapping[str, Any]) -> tuple[int, int]:
    """Return the number of waiting messages and their mean size. Any other source counts as one message."""
    vhost, name = _parse_local_vhost(shovel.get("src-uri")), shovel.get("src-queue")
    if vhost is None or not isinstance(name, str):
        return 1, 1
    queue = counter.get_queues(vhost).get(name)
    if not (ready := queue and counter.count_ready_messages(queue)):
        return 0, 0
    size = estimate_ready_bytes(counter.get_statistics(vhost).get(name, {}), ready) or 0
    most = shovel.get("src-delete-after")
    return min(ready, most) if isinstance(most, int) else ready, max(1, size // ready)


def _parse_local_vhost(uris: Any) -> str | None:
    match = _LOCAL_URI.fullmatch(str(uris[0] if isinstance(uris, list) and uris else uris))
    return None if match is None else unquote(match["vhost"] or "/")
