"""Fetches a queue's consumers, bindings and policies while the queue's page is open.

Each fetch takes two to four management API requests, plus two per consumer to get its channel and connection. The
requests are made as the monitoring user and don't read any messages. The result is cached for a few seconds and shared
by everyone who is viewing the queue.
"""

import contextlib
import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from urllib.parse import urlencode

from django.utils.crypto import constant_time_compare

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.detection.analysis.snapshot import is_reported_as_stuck
from brokers.findings.current import get_current_findings
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.rabbitmq.errors import BrokerError, NotFoundError, NoVhostPermissionsError, ResponseError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.streams import StreamPublisher
from brokers.rabbitmq.management.structs import Binding, Consumer, Policy, Queue
from brokers.registry.connections import get_http_clients as clients_of
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.read_cache import ReadCache
from brokers.status.text.work import get_queue_work
from dashboard.common.metrics.facts import get_brokers
from dashboard.common.queues.definition import format_arguments
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.connections.queries.handles import hash_connection_name
from dashboard.queues.queries.consumer_rows import (
    ConsumerRow,
    add_channel_stats,
    add_connection_details,
    build_consumer_row,
    clear_stuck_flag,
    redact_hosts,
)

CONSUMERS_SHOWN = 100
BINDINGS_SHOWN = 200
# Each channel request was measured at about 2 ms.
CHANNELS_ASKED = 25
# A user is waiting, so no request starts after this time. Each request has the same timeout as a poll.
_PATIENCE_S = 4.0


@dataclass(frozen=True, slots=True)
class BindingRow:
    """A binding to the queue. An empty `source` means the default exchange."""

    source: str
    key: str
    arguments: tuple[tuple[str, str], ...]
    # The query string of the Unbind dialog.
    unbind_query: str


@dataclass(frozen=True, slots=True)
class FetchedQueueDetails:
    """A queue's consumers, bindings and policies, as fetched from the broker.

    If a request failed, `problem` holds the error message and `remedy` suggests a fix. `consumers` and `bindings` are
    None if they could not be fetched.
    """

    queue: Queue | None = None
    consumers: tuple[ConsumerRow, ...] | None = None
    consumers_more: int = 0
    bindings: tuple[BindingRow, ...] | None = None
    bindings_more: int = 0
    # A stream's publishers that use the stream protocol.
    publishers: tuple[StreamPublisher, ...] = ()
    policy: Policy | None = None
    operator_policy: Policy | None = None
    problem: str = ""
    remedy: str = ""
    gone: bool = False
    closed: bool = False

    @property
    def total_consumer_count(self) -> int:
        return len(self.consumers or ()) + self.consumers_more

    @property
    def total_binding_count(self) -> int:
        return len(self.bindings or ()) + self.bindings_more

    @property
    def explicit_bindings(self) -> list[BindingRow]:
        """The bindings, without the implicit one to the default exchange."""
        return [binding for binding in self.bindings or () if binding.source]


# An open page refetches every 15 s. In between, its badges use the cached details.
_cache = ReadCache[FetchedQueueDetails](fresh_s=lambda _: 4.0, keep_s=lambda _: 25.0, max_size=64)
forget = _cache.invalidate


def fetch_queue_details(queue: VisibleQueue) -> FetchedQueueDetails:
    """Fetch the queue's details from its broker. Errors are returned in the result, not raised."""
    broker = Broker.objects.filter(pk=queue.facts.id, paused=False).first()
    if broker is None:
        return FetchedQueueDetails(problem=f"Polling is paused for {queue.facts.name}.")
    return _cache.get(broker, lambda: _fetch_details(broker, queue), (queue.vhost, queue.name, queue.last_change)).value


def get_cached_queue_details(queue: VisibleQueue) -> FetchedQueueDetails:
    """Return the most recently fetched details, or empty details if none are cached."""
    broker = get_brokers([queue.facts.id]).get(queue.facts.id)
    entry = _cache.peek(broker, (queue.vhost, queue.name, queue.last_change)) if broker else None
    return entry.value if entry else FetchedQueueDetails()


def redact_queue_details_for_user(answer: FetchedQueueDetails, queue: VisibleQueue) -> FetchedQueueDetails:
    """Return a copy of a queue's details that is safe to show to the user.

    Each consumer's connection gets an opaque ID for use in URLs. Hosts and error details are removed unless the user
    can see all vhosts.
    """
    answer = replace(answer, consumers=answer.consumers and tuple(map(_add_opaque_connection_id, answer.consumers)))
    answer = replace(answer, consumers=answer.consumers and _keep_reported_stuck_flags(answer.consumers, queue))
    if queue.facts.sees_all_vhosts:
        return answer
    answer = replace(answer, consumers=answer.consumers and tuple(map(redact_hosts, answer.consumers)))
    if not answer.problem:
        return answer
    if answer.closed:
        return replace(answer, problem="The monitoring user has no permissions in this vhost.", remedy="")
    return replace(answer, problem=f"The request to {queue.facts.name} failed.", remedy="")


def _keep_reported_stuck_flags(rows: tuple[ConsumerRow, ...], queue: VisibleQueue) -> tuple[ConsumerRow, ...]:
    """Call a consumer stuck only if the detectors do. Until then, it is only not acking."""
    if not any(row.stuck for row in rows):
        return rows
    # The snapshot can be a poll ahead of the findings.
    findings = get_current_findings(queue.facts.id).by_queue.get((queue.vhost, queue.name), ())
    has_problem = any(one.severity is not Severity.NOTICE or one.verdict for one in findings)
    snapshot = queue.facts.snapshot
    return tuple(
        row
        if has_problem and snapshot and is_reported_as_stuck(snapshot, queue.slot, row.name)
        else clear_stuck_flag(row)
        for row in rows
    )


def _add_opaque_connection_id(row: ConsumerRow) -> ConsumerRow:
    return replace(row, handle=hash_connection_name(row.connection)) if row.connection else row


def find_connection_by_opaque_id(handle: str, consumers: Iterable[ConsumerRow]) -> str:
    """Return the name of the consumer's connection that has this opaque ID, or "" if there is none."""
    names = (row.connection for row in consumers if row.connection)
    return next((name for name in names if constant_time_compare(hash_connection_name(name), handle)), "")


def _fetch_details(broker: Broker, visible: VisibleQueue) -> FetchedQueueDetails:
    began = clock.monotonic()
    try:
        pool = clients_of(broker)
        management = pool.api
        queue = management.fetch_queue(visible.vhost, visible.name)
    except NoVhostPermissionsError as error:
        return FetchedQueueDetails(problem=error.detail, remedy=error.remedy, closed=True)
    except NotFoundError:
        return FetchedQueueDetails(gone=True, problem=f"The queue no longer exists on {broker.name}.")
    except BrokerError as error:
        return FetchedQueueDetails(problem=error.detail, remedy=error.remedy)
    except DecryptionError as error:
        return FetchedQueueDetails(problem=str(error))
    answer = _build_queue_and_consumer_details(queue)
    stalled = visible.get_metric("consumer_state") == ConsumerState.STALLED
    # A minute without acks proves nothing if jobs are long. The collector watches such consumers for longer.
    is_slow = bool(get_queue_work(visible.facts.snapshot, visible.slot).job_s) and not visible.detail.stuck_consumers
    reads = (
        partial(_add_channel_details, stalled=stalled, is_slow=is_slow or visible.detail.workers_full),
        _add_bindings,
        _add_policy,
        _add_operator_policy,
        _add_stream_publishers,
    )
    for read in reads:
        if clock.monotonic() - began > _PATIENCE_S:
            problem = f"{broker.name} didn't return this queue's details within {_PATIENCE_S:g} s."
            return replace(answer, problem=problem)
        try:
            answer = read(answer, management, queue)
        except BrokerError as error:
            answer = replace(answer, problem=error.detail, remedy=error.remedy)
    return answer


def _build_queue_and_consumer_details(queue: Queue) -> FetchedQueueDetails:
    consumers = queue.consumer_details
    if consumers is None:
        return FetchedQueueDetails(queue=queue)
    rows = tuple(map(build_consumer_row, _select_consumers_to_show(consumers)))
    return FetchedQueueDetails(queue=queue, consumers=rows, consumers_more=len(consumers) - len(rows))


def _select_consumers_to_show(consumers: list[Consumer]) -> list[Consumer]:
    """List blocked consumers first. RabbitMQ reports them since version 4.3."""
    return sorted(consumers, key=_consumer_sort_key)[:CONSUMERS_SHOWN]


def _add_stream_publishers(answer: FetchedQueueDetails, management: Management, queue: Queue) -> FetchedQueueDetails:
    if queue.type != "stream":
        return answer
    try:
        return replace(answer, publishers=tuple(management.list_stream_publishers(queue.vhost, queue.name)))
    except ResponseError:
        # The stream management plugin is not enabled.
        return answer


def _add_bindings(answer: FetchedQueueDetails, management: Management, queue: Queue) -> FetchedQueueDetails:
    ordered = sorted(management.list_queue_bindings(queue.vhost, queue.name), key=_binding_sort_key)
    rows = tuple(map(build_binding_row, ordered[:BINDINGS_SHOWN]))
    return replace(answer, bindings=rows, bindings_more=len(ordered) - len(rows))


def _add_policy(answer: FetchedQueueDetails, management: Management, queue: Queue) -> FetchedQueueDetails:
    if not queue.policy:
        return answer
    return replace(answer, policy=_find_policy(management.list_policies(queue.vhost), queue.policy))


def _add_operator_policy(answer: FetchedQueueDetails, management: Management, queue: Queue) -> FetchedQueueDetails:
    if not queue.operator_policy:
        return answer
    policies = management.list_operator_policies(queue.vhost)
    return replace(answer, operator_policy=_find_policy(policies, queue.operator_policy))


def _add_channel_details(
    answer: FetchedQueueDetails, management: Management, queue: Queue, *, stalled: bool, is_slow: bool
) -> FetchedQueueDetails:
    """Fetch each consumer's channel and connection to fill in its unacked count, ack rate and name."""
    rows = answer.consumers or ()
    names = list(dict.fromkeys(row.channel for row in rows if row.channel))
    channels = _fetch_objects_by_name(management.fetch_channel, names[:CHANNELS_ASKED])
    connections = _fetch_objects_by_name(
        management.fetch_connection, {row.connection for row in rows if row.channel in channels}
    )
    few = f"Only the first {CHANNELS_ASKED} channels are queried."
    left_out = set(names[CHANNELS_ASKED:])

    def add_details_to_row(row: ConsumerRow, consumer: Consumer) -> ConsumerRow:
        channel, connection = channels.get(row.channel), connections.get(row.connection)
        if channel is None:
            return replace(row, unknown=few) if row.channel in left_out else row
        named = row if connection is None else add_connection_details(row, connection)
        return add_channel_stats(named, consumer, channel, stalled=stalled, is_slow=is_slow)

    completed = map(add_details_to_row, rows, _select_consumers_to_show(queue.consumer_details or []), strict=False)
    # Stuck consumers come first.
    return replace(answer, consumers=tuple(sorted(completed, key=lambda row: not row.stuck)))


def _fetch_objects_by_name[T](ask_for: Callable[[str], T], names: Iterable[str]) -> dict[str, T]:
    answers = {}
    for name in names:
        # The channel or connection may have closed in the meantime.
        with contextlib.suppress(NotFoundError):
            answers[name] = ask_for(name)
    return answers


def _find_policy(policies: list[Policy], name: str) -> Policy | None:
    return next((policy for policy in policies if policy.name == name), None)


def _consumer_sort_key(consumer: Consumer) -> tuple[bool, str, str]:
    return consumer.activity_status != "blocked", consumer.channel.name or "", consumer.consumer_tag


def _binding_sort_key(binding: Binding) -> tuple[bool, str, str]:
    return binding.source == "", binding.source, binding.routing_key


def build_binding_row(binding: Binding) -> BindingRow:
    values = {
        "vhost": binding.vhost,
        "source": binding.source,
        "destination_type": "queue",
        "destination": binding.destination,
        "routing_key": binding.routing_key,
        "arguments": json.dumps(binding.declared_arguments) if binding.declared_arguments else "",
    }
    return BindingRow(
        binding.source, binding.routing_key, format_arguments(binding.declared_arguments), urlencode(values)
    )
