"""Finds what can go wrong in the application although RabbitMQ confirms every message, for a dry run and its job."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Final

from brokers.messages.queues import amqp10_use
from brokers.messages.queues.facts import fetch_queue_record
from brokers.messages.replay.preparing.outgoing import Outgoing
from brokers.messages.replay.preview.dry_run_report import Risk, RiskCode
from brokers.messages.replay.routing.choices import RETRIES, load_choice
from brokers.messages.replay.routing.exchanges import name_replay_exchange
from brokers.messages.replay.routing.retry_permissions import check_retry_access, list_consumer_users
from brokers.messages.replay.spec import Spec
from brokers.messages.undo.copies import KEPT_DAYS
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.rabbitmq.management.structs import Consumer
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.registry.models import Broker
from brokers.registry.stored_details import load_queue_details
from brokers.topology.reading import Topology

logger = logging.getLogger(__name__)

# Each queue costs a request.
_MAX_QUEUES: Final = 20
# RabbitMQ gives this `type` property, with its length byte, to a message whose body has no AMQP 0-9-1 form.
_AMQP10_TYPE: Final = b"\x08amqp-1.0"
_UNEXPECTED_SOURCE: Final = Risk(
    RiskCode.UNEXPECTED_SOURCE,
    "The source queue’s failures don’t lead here now",
    "Warren follows the headers. Check that the target is where these messages failed.",
)
_MQTT: Final = Risk(
    RiskCode.MQTT,
    "Message fields can be lost",
    "MQTT 5 messages lose the payload format indicator. User properties are sorted, and a repeated name keeps only its "
    "first value.",
)


class RiskCheck:
    """Add messages, and list their risks as often as needed. `topology` is the target's, and may be empty."""

    def __init__(self, spec: Spec, source: Broker, target: Broker, topology: Topology) -> None:
        self._spec = spec
        self._source = source
        self._target = target
        self._topology = topology
        self._source_queues: set[str] = set()
        # Pairs of a target queue and the exchange that its replay exchange stands in for.
        self._routes: set[tuple[str, bytes]] = set()
        self._has_amqp10_body = False
        self._has_unexpected_source = False
        self._get_consumers = cache(_fetch_consumers)
        self._get_route_risks = cache(lambda *route: list(self._check_route(*route)))
        self._has_amqp10_clients = cache(self._check_clients)

    def add(self, outgoing: Outgoing) -> None:
        source = outgoing.source
        self._source_queues.add(source.queue)
        if _AMQP10_TYPE in outgoing.properties:
            self._has_amqp10_body = True
        if source.is_unexpected:
            self._has_unexpected_source = self._spec.target.kind in {"own_queue", "origin"}
        if outgoing.destination.uses_replay_exchange and source.received and len(self._routes) < _MAX_QUEUES:
            self._routes.add((outgoing.destination.queue, source.received[0]))

    def add_unread_messages(self) -> None:
        """Assume that Warren's exchange stands in for each exchange that a possible target shares with other queues."""
        spec = self._spec
        own = load_queue_details(self._source.pk, spec.vhost, [spec.queue])
        sources = {derive_work_queue_name(spec.queue)}.union(*(one.all_source_queues.names for one in own))
        targets = {spec.target.queue} if spec.target.queue else sources
        routes = []
        for exchange in self._topology.exchanges:
            bound = {place.name for place in self._topology.router.get_destinations(exchange)}
            routes += [(queue, exchange.encode()) for queue in bound & targets if exchange and len(bound) > 1]
        self._routes.update(sorted(routes)[:_MAX_QUEUES])

    def list_risks(self) -> tuple[Risk, ...]:
        risks = [risk for route in sorted(self._routes) for risk in self._get_route_risks(*route)]
        if self._has_unexpected_source:
            risks.append(_UNEXPECTED_SOURCE)
        if self._spec.target.kind != "nowhere" and self._uses_amqp10():
            # Stored messages have lost the fields already.
            detail = amqp10_use.LOST_FIELDS if self._spec.from_archive else amqp10_use.WARNING
            risks.append(Risk(RiskCode.AMQP10, "Message fields can be lost", detail))
        uses_mqtt = any(name.startswith("mqtt-subscription-") for name in self._source_queues)
        if self._spec.target.kind != "nowhere" and uses_mqtt:
            risks.append(_MQTT)
        return tuple(dict.fromkeys(risks))

    def _uses_amqp10(self) -> bool:
        # The names come from headers, so they can be anything.
        names = sorted(self._source_queues & self._topology.queues.keys())[:_MAX_QUEUES]
        version = self._topology.version
        is_converted = self._has_amqp10_body and bool(version) and amqp10_use.stores_amqp10(version)
        return is_converted or self._has_amqp10_clients(*names)

    def _check_clients(self, *names: str) -> bool:
        spec = self._spec
        consumers = (one for name in names for one in self._get_consumers(self._source, spec.vhost, name))
        is_known = amqp10_use.has_amqp10_clients(self._source.pk, spec.vhost, spec.queue, names)
        return is_known or any(one.uses_amqp10 for one in consumers)

    def _check_route(self, queue: str, original: bytes) -> Iterator[Risk]:
        if queue not in self._topology.queues:
            return
        place = self._target, self._spec.target_vhost, queue
        exchange = name_replay_exchange(queue).decode()
        users = list_consumer_users(*place, self._get_consumers(*place))
        access = check_retry_access(*place, original.decode(errors="replace"), users, self._topology.version)
        answer = load_choice(self._target.pk, self._spec.target_vhost, queue, RETRIES)
        if access.refused:
            detail = self._describe_refusal(access.refused, exchange)
            yield Risk(RiskCode.RETRIES_REFUSED, f"Retries from {queue} can be lost", detail, queue, answer)
        elif not access.is_complete and (users or not self._spec.fills_idle_target):
            detail = f"A consumer that retries through the received exchange needs the write permission on {exchange}."
            title = f"The permissions of {queue}’s consumers are unknown"
            yield Risk(RiskCode.RETRIES_UNKNOWN, title, detail, queue, answer)
        if policy := self._find_federation_policy(exchange):
            detail = "That creates objects on the upstream, and blocks its replays. Exclude warren.replay.* exchanges."
            yield Risk(RiskCode.FEDERATED, f"The policy {policy} federates Warren’s exchange", detail)

    def _describe_refusal(self, users: Iterable[str], exchange: str) -> str:
        undo = f"Undo keeps the originals for {KEPT_DAYS} days."
        return (
            f"User {', '.join(users)} may write to the original exchange, but not to {exchange}. RabbitMQ refuses a "
            f"retry that is published there. To allow that, add `|^{re.escape(exchange)}$` to the user’s write "
            f"permission. {undo if self._spec.keeps_undo else 'Undo will not keep the originals.'}"
        )

    def _find_federation_policy(self, exchange: str) -> str:
        topology = self._topology
        policy = find_matching_policy(
            topology.policies.values(), self._spec.target_vhost, exchange, kind="exchange", version=topology.version
        )
        return policy.name if policy and any(key.startswith("federation-upstream") for key in policy.keys) else ""


def _fetch_consumers(broker: Broker, vhost: str, queue: str) -> list[Consumer]:
    """If the request fails, the consumers that polls have seen still count."""
    try:
        return list(fetch_queue_record(broker, vhost, queue).consumer_details or ())
    except BrokerError as error:
        logger.info("Could not list the consumers of %s: %s", queue, error.detail)
        return []
