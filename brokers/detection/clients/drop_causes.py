"""Finds out why an exchange's messages are unroutable, who publishes them, and whether anyone expects them."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec
import numpy as np
from django.db.models import Q

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.detection.clients.queues import select_lasting_queues
from brokers.detection.clients.reading import load_definitions, load_release
from brokers.detection.routes import Routes
from brokers.metrics.exits.readings import STEP_MS, load_readings, select_series
from brokers.metrics.exits.routes import SHARED_ERROR_QUEUES
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.queues import strip_dead_letter_affix
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.libraries.generated_names import NameOrigin, find_name_origin
from brokers.rabbitmq.management.channels import get_average_rate
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.registry.details import ExchangeDetail, decode_queue_detail
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.slots import KnownObject
from brokers.status.details import decode_object_detail, get_queue_traits
from brokers.timeline.models import AffectedObject

_MQTT_EXCHANGE: Final = "amq.topic"
_MAX_EXCHANGES: Final = 10
_MAX_DELETIONS: Final = 20
_DELETIONS: Final = ("binding.delete", "queue.delete", "exchange.delete")
# RabbitMQ 3.10 counts a delivered direct reply-to message as dropped by the default exchange, and 4.3 does not.
_COUNTS_REPLIES_AS_ROUTED: Final = (4, 3)


class Routing(msgspec.Struct):
    """What the broker revealed about an exchange that has unroutable messages."""

    # The lasting queues that the exchange routes to, and the keys of its bindings.
    queues: list[str] = []
    keys: list[str] = []
    # The queues that it stopped routing to, because their node was down.
    down: list[str] = []
    # The auto-delete queues with fixed names that disappeared when the drops began.
    vanished: list[str] = []
    # False if their bindings are unknown, so that the only link is the timing.
    were_bound: bool = False
    # The unbound queues whose messages stopped when the drops began, if the earlier bindings are unknown.
    cut_off: list[str] = []
    had_subscribers: bool = False
    # The name and user of each publishing client.
    publishers: list[tuple[str, str]] = []
    # The exchange's unroutable rate when those clients were found.
    publishers_rate: float = 0.0
    # Whether connections that also consume, as RPC servers do, can account for the messages.
    may_be_replies: bool = True
    # The exchange is named like an error queue, and has no queue. Its failures come from `work_queue`, if known.
    drops_failures: bool = False
    work_queue: str = ""


class Deletion(NamedTuple):
    """Queues that no longer receive an exchange's messages, because they were deleted or unbound."""

    deleted: list[str]
    unbound: list[str]


def is_always_harmless(exchange: KnownObject) -> bool:
    """Return whether an exchange has unroutable messages by design.

    Celery broadcasts whether or not anyone listens. The plugins' exchanges count delayed or duplicate messages.
    """
    kind = decode_object_detail(exchange.detail, ExchangeDetail).type
    return (
        exchange.name.endswith(("celeryev", ".pidbox"))
        or exchange.name.startswith(("amq.rabbitmq.", "warren."))
        or kind in {"x-delayed-message", "x-message-deduplication"}
    )


def may_be_delivered_replies(broker: Broker, exchange: KnownObject, routing: Routing) -> bool:
    return not exchange.name and routing.may_be_replies and load_release(broker) < _COUNTS_REPLIES_AS_ROUTED


def may_lack_subscribers(exchange: KnownObject, routing: Routing) -> bool:
    """Return whether the messages could be events that nobody needs, or replies to callers that have left."""
    if not exchange.name:
        return routing.may_be_replies
    if routing.cut_off or routing.drops_failures:
        return False
    return bool(routing.queues) or decode_object_detail(exchange.detail, ExchangeDetail).type == "topic"


def choose_severity(broker: Broker, exchange: KnownObject, routing: Routing, now_ms: int) -> str | None:
    """Return the severity of unroutable messages that no deletion explains, or None if they are harmless."""
    if not exchange.name or routing.vanished or routing.cut_off or routing.drops_failures:
        return "warning"
    connections = Observation.objects.filter(
        broker=broker, operation=UsageOperation.CONNECT, last_ms__gte=now_ms - DAY_MS
    )
    if (
        exchange.name == _MQTT_EXCHANGE
        and connections.filter(vhost=exchange.vhost, name__in=["MQTT", "STOMP"]).exists()
    ):
        return None
    detail = decode_object_detail(exchange.detail, ExchangeDetail)
    if detail.type in {None, "fanout"}:
        return None
    if routing.queues:
        return "warning"
    if routing.had_subscribers or detail.auto_delete or exchange.name == _MQTT_EXCHANGE:
        return None
    # Events that nobody has subscribed to can't be told from events whose queue was never declared.
    return "notice" if detail.type == "topic" else "warning"


def read_bindings(api: Management, broker: Broker, exchange: KnownObject, routing: Routing) -> None:
    """Update `routing` from the exchange's bindings, following those to other exchanges. Raises BrokerError."""
    if not exchange.name:
        return
    pending, bindings = [exchange.name], []
    for name in pending:
        for binding in api.list_exchange_bindings(exchange.vhost, name):
            bindings.append(binding)
            is_new = binding.destination_type == "exchange" and binding.destination not in pending
            if is_new and len(pending) < _MAX_EXCHANGES:
                pending.append(binding.destination)
    bound = [binding.destination for binding in bindings if binding.destination_type == "queue"]
    routing.queues = select_lasting_queues(broker, exchange.vhost, bound)
    routing.keys = sorted({one.routing_key for one in bindings if one.source == exchange.name} - {""})
    routing.had_subscribers |= bool(bound) and not routing.queues
    namesakes = {strip_dead_letter_affix(exchange.name), derive_work_queue_name(exchange.name)} - {exchange.name, ""}
    queues = BrokerObject.objects.filter(broker=broker, kind="queue", vhost=exchange.vhost, gone_ms=None)
    routing.work_queue = min(queues.filter(name__in=namesakes).values_list("name", flat=True), default="")
    routing.drops_failures = not bound and (bool(routing.work_queue) or exchange.name in SHARED_ERROR_QUEUES)


def find_down_queues(broker: Broker, snapshot: LatestSnapshot, exchange: KnownObject, routing: Routing) -> list[str]:
    """Return the lasting queues whose bindings from an exchange are suspended while they are down."""
    queues = snapshot.table(Kind.QUEUE).objects
    down = {one.name for one in queues if one.vhost == exchange.vhost and get_queue_traits(one).broken}
    if not down:
        return []
    bound = Routes(load_definitions(broker).get(exchange.vhost)).find_downstream_queues(("exchange", exchange.name))
    return select_lasting_queues(broker, exchange.vhost, (down & bound) - set(routing.queues))


def read_vanished_queues(broker: Broker, exchange: KnownObject, routing: Routing, started_ms: int) -> None:
    """Update `routing` with the auto-delete queues that were the last subscribers of an exchange without bindings.

    A fixed name shows that a queue belongs to a service, which now misses messages, and not to a passing client.
    """
    if exchange.name in {"", _MQTT_EXCHANGE} or routing.queues or routing.had_subscribers:
        routing.vanished = []
        return
    queues = BrokerObject.objects.filter(broker=broker, kind="queue", vhost=exchange.vhost)
    gone = queues.filter(gone_ms__range=(started_ms - MINUTE_MS, started_ms + MINUTE_MS))
    sources = {}
    for name, encoded in gone.filter(first_seen_ms__lt=started_ms - 3 * MINUTE_MS).values_list("name", "detail"):
        detail = decode_queue_detail(bytes(encoded))
        has_fixed_name = find_name_origin(name) is NameOrigin.CHOSEN and not is_own_queue(name)
        if has_fixed_name and detail.auto_delete and not detail.exclusive:
            sources[name] = detail.bound_to
    # The rows of deleted temporary queues may expire before the drops end.
    if not sources:
        return
    routes = Routes(load_definitions(broker).get(exchange.vhost))
    bound = [
        name
        for name, own in sources.items()
        if any(exchange.name in routes.find_upstream_exchanges(("exchange", source)) for source in own or ())
    ]
    routing.were_bound = bool(bound)
    routing.vanished = sorted(bound or [name for name, own in sources.items() if own is None])[:_MAX_DELETIONS]


def find_cut_off_queues(
    broker: Broker,
    snapshot: LatestSnapshot,
    exchange: KnownObject,
    routing: Routing,
    start: tuple[int, int],
    rate: float,
) -> list[str]:
    """Return the queues that were probably unbound, on a broker that is too large for its bindings to be stored.

    Such a queue received messages at about the `rate` of the drops until the period `start`, and none after it.
    """
    if routing.cut_off or routing.had_subscribers or exchange.name in {"", _MQTT_EXCHANGE}:
        return [name for name in routing.cut_off if name not in routing.queues]
    readings = load_readings(broker.pk, snapshot.at_ms)
    before = [one for one in readings if one.at_ms <= start[0]][-4:]
    after = [one for one in readings if one.at_ms >= start[1] + STEP_MS]
    if len(before) < 2 or len(after) < 2:
        return []
    table = snapshot.table(Kind.QUEUE)
    published = select_series([*before, after[0], after[-1]], table.slots)["published"]
    rates = 1000 * (published[-3] - published[0]) / (before[-1].at_ms - before[0].at_ms)
    has_stopped = (published[-1] == published[-2]) & (rates > rate / 2) & (rates < 2 * rate)
    # A batch or an occasional message can have the same average rate.
    has_stopped &= (np.diff(published[:-2], axis=0) > 0).all(axis=0)
    queues = (table.objects[row] for row in np.flatnonzero(has_stopped).tolist())
    names = {queue.name for queue in queues if queue.vhost == exchange.vhost} - set(routing.queues)
    state = load_definitions(broker).get(exchange.vhost) if names else None
    if state is None or state.bindings is not None:
        return []
    return select_lasting_queues(broker, exchange.vhost, names)[:_MAX_DELETIONS]


def read_publishers(
    api: Management, vhost: str, routing: Routing, messages: float, rate: float, others: list[float]
) -> None:
    """Update `routing` with the clients that publish an exchange's unroutable messages. Raises BrokerError.

    `others` are the rates of the vhost's other exchanges that have unroutable messages.
    """
    channels = api.list_channel_activity(vhost)
    consuming = {channel.connection for channel in channels if channel.consumer_count}
    replies = sum(channel.stats.drop_unroutable or 0 for channel in channels if channel.connection in consuming)
    routing.may_be_replies = replies >= messages / 2
    connections = {connection.name: connection for connection in api.list_connections()}
    rates, names = defaultdict[tuple[str, str], float](float), {}
    for channel in channels:
        own = get_average_rate(channel.stats.drop_unroutable_details, channel.stats.return_unroutable_details)
        if own and (connection := connections.get(channel.connection)):
            user = connection.user or ""
            key = normalize_client_name(connection.client_provided_name), user
            rates[key] += own
            names[key] = connection.client_provided_name or user, user
    if matched := match_publishers(rates, rate, others):
        routing.publishers = [names[key] for key in sorted(matched, key=rates.__getitem__, reverse=True)]
        routing.publishers_rate = rate
    elif has_rate_changed(routing.publishers_rate, rate):
        # A client may just be between connections, but it doesn't explain a different rate.
        routing.publishers = []


def has_rate_changed(before: float, after: float) -> bool:
    """Return whether an unroutable rate has doubled or halved, by more than a few messages a minute."""
    return max(before, after) > 2 * min(before, after) + 0.1


def match_publishers(
    clients: Mapping[tuple[str, str], float], rate: float, others: list[float]
) -> list[tuple[str, str]]:
    """Return the clients that must be publishing an exchange's unroutable messages.

    The management API has each channel's rate, but not its exchange.
    """
    certain = {key for key, own in clients.items() if own > 1.5 * sum(others)}
    total = sum(clients.values())
    if total > 1.15 * (rate + sum(others)):
        return sorted(certain)  # Some exchange's rate is underestimated.
    if total - sum(others) > rate / 2:
        # A client may publish to several exchanges. It is needed here if all the others can't account for the rate.
        certain |= {key for key, own in clients.items() if total - own < rate / 2}
    if certain:
        return sorted(certain)
    similar = [key for key, own in clients.items() if rate / 1.8 <= own <= rate * 1.8]
    return similar if len(similar) == 1 and not any(rate / 1.8 <= other <= rate * 1.8 for other in others) else []


def find_deletion(broker: Broker, exchange: KnownObject, started_ms: int, dropping_ms: int) -> Deletion:
    """Return the lasting queues that lost their route from an exchange, from shortly before the drops started.

    A route that was restored well before the latest drops, at `dropping_ms`, doesn't explain them.
    """
    changes = AffectedObject.objects.filter(broker=broker, vhost=exchange.vhost, at_ms__gte=started_ms - 15 * MINUTE_MS)
    queues = changes.filter(kind="queue", action__in=_DELETIONS)
    if exchange.name in {"", _MQTT_EXCHANGE}:
        # These exchanges can have harmless drops at all times, so a deletion must coincide with the start.
        is_before = Q(at_ms__lte=started_ms) | Q(change__since_ms__lte=started_ms)
        queues = queues.filter(is_before, at_ms__gte=started_ms - 2 * MINUTE_MS)
    if exchange.name:
        own = changes.filter(kind="exchange", name=exchange.name, action__in=_DELETIONS).order_by("-at_ms")
        steps = own.values_list("change", "entry", "position")[:_MAX_DELETIONS]
        same_step = [Q(change=change, entry=entry, position=position) for change, entry, position in steps]
        queues = queues.filter(Q(*same_step, _connector=Q.OR)) if same_step else queues.none()
    else:
        queues = queues.filter(action="queue.delete")
    if not (rows := list(queues.values_list("name", "action", "at_ms"))):
        return Deletion([], [])
    restored = changes.filter(kind="queue", action="binding.add" if exchange.name else "queue.declare")
    restored = restored.filter(at_ms__lt=dropping_ms - MINUTE_MS)
    restored_ms = dict(restored.order_by("at_ms").values_list("name", "at_ms"))
    missing = (name for name, _, at_ms in rows if at_ms >= restored_ms.get(name, 0))
    lasting = set(select_lasting_queues(broker, exchange.vhost, missing))
    deleted = lasting & {name for name, action, _ in rows if action == "queue.delete"}
    return Deletion(sorted(deleted), sorted(lasting - deleted))
