"""Counts the messages that a full queue would drop to make room for a shovel's messages."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import unquote

from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.endpoint import AMQP_PORTS
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.publish_losses import Arrivals
from dashboard.operations.queries.queue_counter import QueueCounter, estimate_ready_bytes

_URI: Final = re.compile(r"(?P<scheme>amqps?)://([^/@]*@)?(?P<host>[^/?]*)(/(?P<vhost>[^?]*))?(\?.*)?")
# For the node that runs a shovel, these hosts are the node itself.
_OWN_HOST: Final = re.compile(r"((localhost|127\.0\.0\.1)(:567[12])?)?")


def count_messages_lost_by_starting_shovel(counter: QueueCounter, step: Step) -> Iterator[Loss]:
    """Yield what the target queues would drop if this step starts a shovel. Raises BrokerError."""
    sets_shovel_parameter = step.operation == "parameter.set" and step.values.get("component") == "shovel"
    if step.operation != "shovel.declare" and not sets_shovel_parameter:
        return
    shovel = (counter.calls.prepare_change(step).body if step.body is None else step.body).get("value")
    if not isinstance(shovel, dict) or (vhost := _parse_local_vhost(counter.broker, shovel.get("dest-uri"))) is None:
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
    vhost, name = _parse_local_vhost(counter.broker, shovel.get("src-uri")), shovel.get("src-queue")
    if vhost is None or not isinstance(name, str):
        return 1, 1
    queue = counter.get_queues(vhost).get(name)
    if not (ready := queue and counter.count_ready_messages(queue)):
        return 0, 0
    size = estimate_ready_bytes(counter.get_statistics(vhost).get(name, {}), ready) or 0
    most = shovel.get("src-delete-after")
    return min(ready, most) if isinstance(most, int) else ready, max(1, size // ready)


def _parse_local_vhost(broker: Broker, uris: Any) -> str | None:
    """Return a URI's vhost, or None if it is on another broker, whose queues Warren can't count."""
    match = _URI.fullmatch(str(uris[0] if isinstance(uris, list) and uris else uris))
    if match is None:
        return None
    vhost = unquote(match["vhost"] or "/")
    if _OWN_HOST.fullmatch(match["host"]):
        return vhost
    try:
        own = get_amqp_address(broker, vhost).host_and_port
    except BrokerError:
        # Without a known listener, no host can be recognized.
        return None
    host = match["host"].lower()
    return vhost if own in {host, f"{host}:{AMQP_PORTS[match['scheme']]}"} else None
