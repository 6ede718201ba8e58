"""Lists the policies, exchanges and queues that Warren has on a broker, including those of other installations."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlencode

import msgspec

from brokers.core import clock
from brokers.core.text.wording import format_truncated_list
from brokers.detection.clients.reading import load_definitions
from brokers.messages.models import QueueHold, UnlimitedQueue
from brokers.messages.reading.delivery_limit.interrupted_reads import describe_stranded_messages
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.own_queues import (
    REPLAY_EXCHANGE_PREFIX,
    is_own_queue,
    is_private_key,
    is_replay_exchange,
    is_tap_object,
)
from brokers.rabbitmq.policies.copies import is_permanent_policy, parse_single_queue
from brokers.rabbitmq.policies.vhost import is_temporary_policy
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.details import VhostDetail
from brokers.registry.models import Broker

_PREFIX: Final = "warren."
# The first matching prefix applies.
_PURPOSES: Final = {
    "warren.safety.verify.": "Verifies that AMQP and the management API lead to the same broker.",
    "warren.safety.": "Catches the messages that exceed their delivery limit during a read.",
    "warren.probe.": "Carries the flow probe’s test message.",
    "warren.load.": "Carries a load test’s messages.",
    "warren.usage.": "Receives events for permission usage. Warren declares it again while the listener is enabled.",
    "warren.tap.": "Receives copies of messages while someone is watching live.",
}


@dataclass(frozen=True, slots=True, order=True)
class OwnObject:
    vhost: str
    kind: str
    name: str
    purpose: str
    problem: str = ""
    # A running read or connection needs it, and removes it afterward.
    is_in_use: bool = False
    # The queue, if this policy removes a queue's delivery limit.
    unlimited_queue: str = ""
    # A binding's exchange and queue. Its name is its key.
    source: str = ""
    destination: str = ""

    @property
    def label(self) -> str:
        return self.kind.replace("_", " ")

    @property
    def removal_url_query(self) -> str:
        if self.kind != "binding":
            return urlencode({"vhost": self.vhost, "name": self.name})
        ends = {"source": self.source, "destination": self.destination}
        return urlencode({"vhost": self.vhost, **ends, "routing_key": self.name})

    def __str__(self) -> str:
        # Anyone who can declare a queue chooses these names, and they can reach a terminal.
        text = f"{self.label.capitalize()} {self.name} in {self.vhost}: {self.purpose} {self.problem}".strip()
        return "".join(character if character.isprintable() else repr(character)[1:-1] for character in text)


@dataclass(frozen=True, slots=True)
class OwnObjects:
    objects: list[OwnObject]
    # Why the list may be incomplete.
    caveat: str = ""
    is_current: bool = True


def fetch_own_objects(broker: Broker, *, is_reachable: bool = True) -> OwnObjects:
    """Query the broker with four requests that need no statistics. If that fails, use the last poll."""
    describer = _Describer(broker)
    rows = broker.objects_seen.filter(kind=Kind.VHOST, gone_ms=None).values_list("name", "detail")
    vhosts = {name: msgspec.json.decode(bytes(detail) or b"{}", type=VhostDetail) for name, detail in rows}
    reason = "Polling is paused." if broker.paused else "The broker is unavailable."
    if is_reachable and not broker.paused:
        try:
            objects = sorted([*_fetch_from_broker(broker, describer), *_list_private_keys(broker)])
        except (BrokerError, DecryptionError) as error:
            reason = str(error)
        else:
            closed = sorted(name for name, detail in vhosts.items() if detail.readable is False)
            names = format_truncated_list(closed[:3], len(closed))
            return OwnObjects(objects, f"Vhosts that Warren has no permission to check: {names}." if closed else "")
    objects = list(_list_private_keys(broker))
    for detail in vhosts.values():
        objects += describer.describe_policies("policy", detail.policies or ())
        objects += describer.describe_policies("operator_policy", detail.operator_policies or ())
    named = broker.objects_seen.filter(kind__in=(Kind.QUEUE, Kind.EXCHANGE), name__startswith=_PREFIX, gone_ms=None)
    for vhost, kind, name in named.values_list("vhost", "kind", "name"):
        objects += describer.describe(vhost, kind, name)
    caveat = f"{reason} This list is from the last poll, and may not show recent changes."
    return OwnObjects(sorted(objects), caveat, is_current=False)


def _list_private_keys(broker: Broker) -> Iterator[OwnObject]:
    """Listing bindings is expensive, so these are always from the last poll."""
    for vhost, state in load_definitions(broker).items():
        for exchange, _, queue, key, _ in state.bindings or ():
            if is_private_key(key):
                purpose = f"Routes replayed messages from {exchange} to {queue} alone."
                yield OwnObject(vhost, "binding", key, purpose, source=exchange, destination=queue)


def _fetch_from_broker(broker: Broker, describer: _Describer) -> Iterator[OwnObject]:
    clients = get_http_clients(broker)
    # The short timeout comes first, so that a broker that is gone can be removed without a long wait.
    policies = clients.api.list_policies()
    yield from describer.describe_policies("policy", policies)
    management = clients.patient_api
    yield from describer.describe_policies("operator_policy", management.list_operator_policies())
    for exchange in management.list_exchange_names():
        yield from describer.describe(exchange.vhost, "exchange", exchange.name)
    for queue in management.search_queues(_PREFIX):
        for found in describer.describe(queue.vhost, "queue", queue.name):
            yield replace(found, is_in_use=found.is_in_use or bool(queue.exclusive))


class _Describer:
    def __init__(self, broker: Broker) -> None:
        self._unlimited = {(row.vhost, row.queue): row for row in UnlimitedQueue.objects.filter(broker=broker)}
        self._holds = list(QueueHold.objects.filter(broker=broker).exclude(policy=""))
        self._rules = list(broker.auto_scan_rules.all())

    def describe(self, vhost: str, kind: str, name: str) -> Iterator[OwnObject]:
        """Yield a queue or exchange if it is Warren's."""
        if kind == "exchange" and is_replay_exchange(name):
            queue = name.removeprefix(REPLAY_EXCHANGE_PREFIX)
            yield OwnObject(vhost, kind, name, f"Keeps the routing keys of messages that are replayed to {queue}.")
        elif kind == "exchange" and is_tap_object(name):
            problem = "Remove it: it has copies of applications’ bindings, which can cause nacks or lose messages."
            yield OwnObject(vhost, kind, name, "Was left behind by a live tap.", problem)
        elif kind == "queue" and is_own_queue(name):
            purpose = next(text for prefix, text in _PURPOSES.items() if name.startswith(prefix))
            yield self._add_read(OwnObject(vhost, kind, name, purpose))

    def describe_policies(self, kind: str, policies: Iterable[Policy]) -> Iterator[OwnObject]:
        for policy in policies:
            queue = parse_single_queue(policy.pattern)
            if is_permanent_policy(policy.name, policy.pattern):
                yield self._describe_permanent_policy(kind, policy, queue)
            elif is_temporary_policy(policy.name):
                purpose = f"Protects the messages in {queue or 'a queue'} during a read."
                yield self._add_read(OwnObject(policy.vhost, "policy", policy.name, purpose))

    def _describe_permanent_policy(self, kind: str, policy: Policy, queue: str) -> OwnObject:
        row = self._unlimited.get((policy.vhost, queue), UnlimitedQueue())
        if row.unused_since_ms:
            reason = "which is gone or no longer needs it"
        elif row.is_kept:
            reason = "because an interrupted read may have pushed messages over it"
        elif any(rule.matches(policy.vhost, queue) for rule in self._rules):
            reason = "so that Warren can follow the queue"
        else:
            reason = "which this Warren doesn’t follow. Any waiting messages may be over the limit"
        purpose = f"Removes the delivery limit of {queue}, {reason}."
        problem = row.detail if row.problem else ""
        return OwnObject(policy.vhost, kind, policy.name, purpose, problem, unlimited_queue=queue)

    def _add_read(self, found: OwnObject) -> OwnObject:
        for row in self._holds:
            if row.vhost == found.vhost and (found.name == row.safety_queue or found.name.startswith(row.policy)):
                problem = describe_stranded_messages(row) if row.stranded and found.kind == "queue" else ""
                return replace(found, problem=problem, is_in_use=row.claimed_until_ms > clock.now_ms())
        return found
