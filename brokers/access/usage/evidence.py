"""Reads a user's recorded activity in a vhost, and reports what activity may have been missed."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.access.usage.coverage import SourceCoverage, read_coverage
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import AMQP_091, FAILURES, PERMISSION_OF, UsageOperation, UsageSource
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.units.plurals import format_count_with_noun
from brokers.registry.models import Broker

# The period of findings and user pages.
PERIOD_MS: Final = 90 * DAY_MS
Coverage = Mapping[UsageSource, SourceCoverage]
_STARTUP: Final = (UsageOperation.DECLARE, UsageOperation.BIND_FROM, UsageOperation.BIND_TO)
_COLUMNS: Final = (
    *("user", "vhost", "operation", "kind", "name", "pattern", "client", "detail", "host"),
    *("first_ms", "last_ms", "count"),
)


@dataclass(frozen=True, slots=True)
class RecordedOperation:
    """An operation that a RabbitMQ user was seen performing on a queue or exchange.

    Operations on objects with similar auto-generated names are combined into one record. In that case, `pattern` is an
    unanchored regex for those names, and `name` is the most recent one. The default exchange appears as `amq.default`.
    """

    operation: UsageOperation
    permission: str
    kind: str
    name: str
    pattern: str
    first_ms: int
    last_ms: int


@dataclass(frozen=True, slots=True)
class UsageClient:
    """A group of connections with the same name, client library and protocol.

    `host` is the most recent client address. `starts` is the number of connections that were seen opening.
    """

    name: str
    library: str
    protocol: str
    host: str
    first_ms: int
    last_ms: int
    starts: int = 0


@dataclass(frozen=True, slots=True)
class BlindSpot:
    """A reason why Warren may have missed some of a user's operations that need a permission."""

    permission: str
    code: str
    text: str


@dataclass(frozen=True, slots=True)
class Refusal:
    """A denied access to a queue, exchange, topic or vhost. For a topic, `name` is the topic exchange."""

    user: str
    vhost: str
    operation: str
    kind: str
    name: str
    first_ms: int
    last_ms: int
    count: int


@dataclass(frozen=True, slots=True)
class Usage:
    """One RabbitMQ user's activity in one vhost since `since_ms`.

    `last_seen_ms` is not limited to that period, so it can be earlier than `since_ms`. Warren can't observe queue
    purges, or messages fetched through the management API, so neither is included.
    """

    user: str
    vhost: str
    since_ms: int
    uses: tuple[RecordedOperation, ...]
    clients: tuple[UsageClient, ...]
    last_seen_ms: int | None
    coverage: Coverage
    blind_spots: tuple[BlindSpot, ...]

    def get_operations_requiring_permission(self, permission: str) -> tuple[RecordedOperation, ...]:
        return tuple(use for use in self.uses if use.permission == permission)

    def get_monitoring_limitations(self, permission: str) -> tuple[BlindSpot, ...]:
        """Return why uses of this permission may have been missed. Interruptions are in `coverage` instead."""
        return tuple(spot for spot in self.blind_spots if spot.permission == permission)


def read_user_activity(broker: Broker, user: str, vhost: str, since_ms: int) -> Usage:
    return read_activity_per_user_and_vhost(broker, [(user, vhost)], since_ms)[user, vhost]


def read_activity_per_user_and_vhost(
    broker: Broker, pairs: Iterable[tuple[str, str]], since_ms: int, *, with_startup: bool = False
) -> dict[tuple[str, str], Usage]:
    """Return the recorded activity for each (user, vhost) pair, using two database queries in total.

    `with_startup` adds earlier declarations and bindings, which a long-running client repeats at its next start.
    """
    wanted, now = set(pairs), clock.now_ms()
    rows = Observation.objects.filter(broker=broker).exclude(operation__in=FAILURES)
    for field, values in (("user", {user for user, _ in wanted}), ("vhost", {vhost for _, vhost in wanted})):
        if len(values) <= 500:
            rows = rows.filter(**{f"{field}__in": values})
    grouped: dict[tuple[str, str], list[Any]] = defaultdict(list)
    for row in rows.values_list(*_COLUMNS, named=True):
        grouped[row.user, row.vhost].append(row)
    coverage = read_coverage(broker.pk, since_ms, now)
    return {pair: _build_usage(*pair, grouped[pair], coverage, since_ms, with_startup=with_startup) for pair in wanted}


def read_refused_operations(broker: Broker, since_ms: int = 0) -> list[Refusal]:
    """Return the refusals, newest first. They are recorded only if the broker's log exchange is enabled."""
    rows = Observation.objects.filter(broker=broker, operation=UsageOperation.REFUSED, last_ms__gte=since_ms)
    fields = ("user", "vhost", "detail", "kind", "name", "first_ms", "last_ms", "count")
    return [Refusal(*values) for values in rows.order_by("-last_ms").values_list(*fields)]


def _build_usage(
    user: str, vhost: str, rows: list[Any], coverage: Coverage, since_ms: int, *, with_startup: bool
) -> Usage:
    # Someone who manages objects through the management API has uses, but no connections.
    last_seen_ms = max((row.last_ms for row in rows), default=None)
    timeless = _STARTUP if with_startup and (last_seen_ms or 0) >= since_ms else ()
    rows = [row for row in rows if row.last_ms >= since_ms or row.operation in timeless]
    uses: dict[tuple[str, ...], RecordedOperation] = {}
    for row in rows:
        if row.operation not in PERMISSION_OF:
            continue
        key = (row.operation, row.kind, row.pattern or row.name, row.pattern)
        if (use := uses.get(key)) is None:
            operation, permission = UsageOperation(row.operation), PERMISSION_OF[row.operation]
            uses[key] = RecordedOperation(
                operation, permission, row.kind, row.name, row.pattern, row.first_ms, row.last_ms
            )
        else:
            uses[key] = replace(use, first_ms=min(use.first_ms, row.first_ms), last_ms=max(use.last_ms, row.last_ms))
    clients = tuple(
        UsageClient(row.client, row.detail, row.name, row.host, row.first_ms, row.last_ms, row.count)
        for row in sorted(rows, key=lambda row: -row.last_ms)
        if row.operation == UsageOperation.CONNECT
    )
    blind_spots = tuple(_find_data_source_limitations(coverage))
    if coverage[UsageSource.EVENTS].first_ms is not None:
        blind_spots += tuple(_find_monitoring_limitations_for_user(rows, clients))
    ordered = tuple(uses[key] for key in sorted(uses))
    return Usage(user, vhost, since_ms, ordered, clients, last_seen_ms, coverage, blind_spots)


def _iter_write_and_read_blind_spots(code: str, text: str) -> Iterator[BlindSpot]:
    yield BlindSpot("write", code, text)
    yield BlindSpot("read", code, text)


def _find_data_source_limitations(coverage: Coverage) -> Iterator[BlindSpot]:
    text = "RabbitMQ doesn't report when a client declares a queue or exchange that already exists."
    yield BlindSpot("configure", "redeclare", text)
    if coverage[UsageSource.EVENTS].first_ms is None:
        text = "Without the event listener, Warren misses short-lived connections, bindings and publishes."
        for permission in ("configure", "write", "read"):
            yield BlindSpot(permission, "no_events", text)
    elif coverage[UsageSource.CHANNELS].first_ms is None:
        text = "Without per-channel Prometheus metrics, Warren can't see publishes or basic.get."
        yield from _iter_write_and_read_blind_spots("no_channel_metrics", text)


def _find_monitoring_limitations_for_user(rows: list[Any], clients: tuple[UsageClient, ...]) -> Iterator[BlindSpot]:
    if protocols := sorted({client.protocol for client in clients} - {AMQP_091}):
        text = f"The user connects with {', '.join(protocols)}. RabbitMQ reports operations fully only for AMQP 0-9-1."
        for permission in ("configure", "write", "read"):
            yield BlindSpot(permission, "protocol", text)
    if unsampled := sum(row.count for row in rows if row.operation == UsageOperation.UNSAMPLED_CHANNEL):
        channels = format_count_with_noun(unsampled, "short-lived channel")
        text = f"{channels} left no metrics, so Warren may have missed a publish or basic.get."
        yield from _iter_write_and_read_blind_spots("short_channels", text)
    if _has_used_unknown_queue_or_exchange(rows, UsageOperation.UNKNOWN_PUBLISH, UsageOperation.PUBLISH):
        text = "A client may publish to exchanges that Warren can't identify. Restart the client to find out."
        yield BlindSpot("write", "unknown_exchanges", text)
    if _has_used_unknown_queue_or_exchange(rows, UsageOperation.UNKNOWN_GET, UsageOperation.GET):
        text = "A client may use basic.get on queues that Warren can't identify. Restart the client to find out."
        yield BlindSpot("read", "unknown_queues", text)
    if _has_used_unknown_queue_or_exchange(rows, UsageOperation.UNKNOWN_CONSUME, UsageOperation.POLLED):
        text = "A client has consumers that Warren can't list. Check the monitoring user's permissions in this vhost."
        yield BlindSpot("read", "unknown_consumers", text)
    if any(not client.starts for client in clients):
        text = "Warren hasn't seen a client start, so its declarations and bindings are unknown. Restart the client."
        yield BlindSpot("configure", "no_start", text)
        yield BlindSpot("write", "no_start", text)
        yield BlindSpot("read", "no_start", text)
    for row in rows:
        if row.operation == UsageOperation.OVERFLOW:
            text = "The user accessed more objects than Warren stores for one user."
            yield BlindSpot(row.name, "overflow", text)


def _has_used_unknown_queue_or_exchange(rows: list[Any], unknown: UsageOperation, known: UsageOperation) -> bool:
    """Return whether a client used a queue or exchange that Warren hasn't been able to identify."""
    latest: dict[str, int] = defaultdict(int)
    for row in rows:
        if row.operation == known:
            latest[row.client] = max(latest[row.client], row.last_ms)
    # Each poll reports a channel that is still unknown again, so only a later poll shows that the channel is gone.
    polled_ms = max((row.last_ms for row in rows if row.operation == UsageOperation.POLLED), default=0)
    return any(min(latest[row.client], polled_ms) <= row.last_ms for row in rows if row.operation == unknown)
