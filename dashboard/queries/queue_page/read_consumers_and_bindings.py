"""Reads a queue's consumers, bindings and policies from its broker while somebody has the queue's page open.

This takes two to four management API requests with the monitoring user, and two more for each consumer (its channel
and connection). All viewers of a queue share the result for a few seconds. No message is read.
"""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from typing import TypeVar
from urllib.parse import urlencode

from brokers.lag.state import ConsumerState
from brokers.rabbitmq.errors import AnswerError, BrokerError, NoPermissionRowError, NotFoundError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.streams import StreamPublisher
from brokers.rabbitmq.structs import Binding, Consumer, Policy, Queue
from brokers.read_cache import ReadCache
from brokers.registry.connections import http_clients as clients_of
from brokers.registry.credentials import SealedError
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from dashboard.queries.connections.handles import handle_of
from dashboard.queries.queue_page.consumer_rows import (
    ConsumerRow,
    consumer_row,
    with_channel,
    with_connection,
    without_hosts,
)
from dashboard.queries.queue_page.definition import SettingRow, arguments_text, settings
from dashboard.queries.queue_page.visible_queue import VisibleQueue

T = TypeVar("T")
CONSUMERS_SHOWN = 100
BINDINGS_SHOWN = 200
# Each channel request takes about 2 ms [measured].
CHANNELS_ASKED = 25
# A user is waiting, so no request starts after this time. Each request has the same timeout as a poll.
_PATIENCE_S = 4.0


@dataclass(frozen=True, slots=True)
class BindingRow:
    """One binding that leads to the queue; an empty `source` is the default exchange."""

    source: str
    key: str
    arguments: tuple[tuple[str, str], ...]
    # The query string of the Unbind dialog.
    unbind_query: str


@dataclass(frozen=True, slots=True)
class QueueAnswer:
    """The broker's answers, which may be partial. `problem` and `remedy` describe a failed request.

    `consumers` and `bindings` are None if they are unknown.
    """

    queue: Queue | None = None
    consumers: tuple[ConsumerRow, ...] | None = None
    consumers_more: int = 0
    bindings: tuple[BindingRow, ...] | None = None
    bindings_more: int = 0
    # Of a stream, by the stream protocol.
    publishers: tuple[StreamPublisher, ...] = ()
    policy: Policy | None = None
    operator_policy: Policy | None = None
    problem: str = ""
    remedy: str = ""
    gone: bool = False
    closed: bool = False

    @property
    def consumers_in_all(self) -> int:
        """How many consumers there are."""
        return len(self.consumers or ()) + self.consumers_more

    @property
    def bindings_in_all(self) -> int:
        """How many bindings there are."""
        return len(self.bindings or ()) + self.bindings_more

    @property
    def explicit_bindings(self) -> list[BindingRow]:
        """The bindings, without the implicit one to the default exchange."""
        return [binding for binding in self.bindings or () if binding.source]


# An open page reads again every 15 s. Until then, its badges use the kept answer.
_cache = ReadCache[QueueAnswer](fresh_s=lambda _: 4.0, keep_s=lambda _: 25.0, max_size=64)
forget = _cache.forget


def read_details(queue: VisibleQueue) -> QueueAnswer:
    """Query the queue's broker. Errors are reported in the answer."""
    broker = Broker.objects.filter(pk=queue.facts.id, paused=False).first()
    if broker is None:
        return QueueAnswer(problem=f"Polling is paused for {queue.facts.name}.")
    return _cache.get(broker, lambda: _ask(broker, queue), (queue.vhost, queue.name, queue.last_change)).value


def cached_details(queue: VisibleQueue) -> QueueAnswer:
    """Return the last answer if it is recent, and otherwise an empty one."""
    broker = Broker.objects.filter(pk=queue.facts.id).first()
    entry = _cache.peek(broker, (queue.vhost, queue.name, queue.last_change)) if broker else None
    return entry.value if entry else QueueAnswer()


def for_person(answer: QueueAnswer, queue: VisibleQueue) -> QueueAnswer:
    """Add connection handles, and remove hosts and error details for members who see only some vhosts."""
    answer = replace(answer, consumers=answer.consumers and tuple(map(_with_handle, answer.consumers)))
    if queue.facts.sees_all_vhosts:
        return answer
    answer = replace(answer, consumers=answer.consumers and tuple(map(without_hosts, answer.consumers)))
    if not answer.problem:
        return answer
    if answer.closed:
        return replace(answer, problem="The monitoring user has no permissions in this vhost.", remedy="")
    return replace(answer, problem=f"The request to {queue.facts.name} failed.", remedy="")


def _with_handle(row: ConsumerRow) -> ConsumerRow:
    return replace(row, handle=handle_of(row.connection)) if row.connection else row


def settings_of(answer: QueueAnswer, detail: QueueDetail, version: str) -> tuple[SettingRow, ...]:
    """Return the queue's settings with where each comes from, as far as policies could be read."""
    return settings(detail, version, answer.policy, answer.operator_policy)


def _ask(broker: Broker, visible: VisibleQueue) -> QueueAnswer:
    began = time.monotonic()
    try:
        pool = clients_of(broker)
        management = Management(pool.endpoint, client=pool.management)
        queue = management.queue(visible.vhost, visible.name)
    except NoPermissionRowError as error:
        return QueueAnswer(problem=error.sentence, remedy=error.remedy, closed=True)
    except NotFoundError:
        return QueueAnswer(gone=True, problem=f"The queue no longer exists on {broker.name}.")
    except BrokerError as error:
        return QueueAnswer(problem=error.sentence, remedy=error.remedy)
    except SealedError as error:
        return QueueAnswer(problem=str(error))
    answer = _with_consumers(queue)
    stalled = visible.figure("consumer_state") == ConsumerState.STALLED
    reads = (
        partial(_with_channels, stalled=stalled),
        _with_bindings,
        _with_policy,
        _with_operator_policy,
        _with_publishers,
    )
    for read in reads:
        if time.monotonic() - began > _PATIENCE_S:
            problem = f"{broker.name} didn't return this queue's details within {_PATIENCE_S:g} s."
            return replace(answer, problem=problem)
        try:
            answer = read(answer, management, queue)
        except BrokerError as error:
            answer = replace(answer, problem=error.sentence, remedy=error.remedy)
    return answer


def _with_consumers(queue: Queue) -> QueueAnswer:
    consumers = queue.consumer_details
    if consumers is None:
        return QueueAnswer(queue=queue)
    rows = tuple(map(consumer_row, _ordered(consumers)))
    return QueueAnswer(queue=queue, consumers=rows, consumers_more=len(consumers) - len(rows))


def _ordered(consumers: list[Consumer]) -> list[Consumer]:
    """Return the consumers to show, starting with those that RabbitMQ 4.3 reports as blocked."""
    return sorted(consumers, key=_consumer_order)[:CONSUMERS_SHOWN]


def _with_publishers(answer: QueueAnswer, management: Management, queue: Queue) -> QueueAnswer:
    if queue.type != "stream":
        return answer
    try:
        return replace(answer, publishers=tuple(management.stream_publishers(queue.vhost, queue.name)))
    except AnswerError:
        # The broker has no plugin that lists them.
        return answer


def _with_bindings(answer: QueueAnswer, management: Management, queue: Queue) -> QueueAnswer:
    ordered = sorted(management.queue_bindings(queue.vhost, queue.name), key=_binding_order)
    rows = tuple(map(binding_row, ordered[:BINDINGS_SHOWN]))
    return replace(answer, bindings=rows, bindings_more=len(ordered) - len(rows))


def _with_policy(answer: QueueAnswer, management: Management, queue: Queue) -> QueueAnswer:
    if not queue.policy:
        return answer
    return replace(answer, policy=_named(management.policies(queue.vhost), queue.policy))


def _with_operator_policy(answer: QueueAnswer, management: Management, queue: Queue) -> QueueAnswer:
    if not queue.operator_policy:
        return answer
    return replace(answer, operator_policy=_named(management.operator_policies(queue.vhost), queue.operator_policy))


def _with_channels(answer: QueueAnswer, management: Management, queue: Queue, *, stalled: bool) -> QueueAnswer:
    """Add each consumer's unacked count and ack rate from its channel, and its name from its connection."""
    rows = answer.consumers or ()
    names = list(dict.fromkeys(row.channel for row in rows if row.channel))
    channels = _each(management.channel, names[:CHANNELS_ASKED])
    connections = _each(management.connection, {row.connection for row in rows if row.channel in channels})
    few = f"Only the first {CHANNELS_ASKED} channels are queried."
    left_out = set(names[CHANNELS_ASKED:])

    def complete(row: ConsumerRow, consumer: Consumer) -> ConsumerRow:
        channel, connection = channels.get(row.channel), connections.get(row.connection)
        if channel is None:
            return replace(row, unknown=few) if row.channel in left_out else row
        named = row if connection is None else with_connection(row, connection)
        return with_channel(named, consumer, channel, stalled=stalled)

    completed = map(complete, rows, _ordered(queue.consumer_details or []))
    # Stuck consumers come first.
    return replace(answer, consumers=tuple(sorted(completed, key=lambda row: not row.stuck)))


def _each(ask_for: Callable[[str], T], names: Iterable[str]) -> dict[str, T]:
    answers = {}
    for name in names:
        # It may have closed in the meantime.
        with contextlib.suppress(NotFoundError):
            answers[name] = ask_for(name)
    return answers


def _named(policies: list[Policy], name: str) -> Policy | None:
    return next((policy for policy in policies if policy.name == name), None)


def _consumer_order(consumer: Consumer) -> tuple[bool, str, str]:
    return consumer.activity_status != "blocked", consumer.channel.name or "", consumer.consumer_tag


def _binding_order(binding: Binding) -> tuple[bool, str, str]:
    return binding.source == "", binding.source, binding.routing_key


def binding_row(binding: Binding) -> BindingRow:
    """Return a binding as the table shows it."""
    values = {
        "vhost": binding.vhost,
        "source": binding.source,
        "destination_type": "queue",
        "destination": binding.destination,
        "routing_key": binding.routing_key,
        "arguments": json.dumps(binding.declared) if binding.declared else "",
    }
    return BindingRow(binding.source, binding.routing_key, arguments_text(binding.declared), urlencode(values))
