"""What a replay would do, found out without sending anything: where letters would go, and which can't."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace

from brokers.messages import look
from brokers.messages.errors import ReplayError
from brokers.messages.facts import acting_management
from brokers.messages.identity import digest_of
from brokers.messages.look_plan import Method
from brokers.messages.queue_limits import limits_of, refusal, reject_limits
from brokers.messages.replay.departures import Departures, departures, open_doubts
from brokers.messages.replay.letter_filter import LetterFilter
from brokers.messages.replay.outgoing import DROPPED_HEADERS, Outgoing, Preparer
from brokers.messages.replay.queue_source import refusal_of
from brokers.messages.replay.routes import Routes
from brokers.messages.replay.spec import Spec
from brokers.messages.replay.target_forecast import forecast_held_back
from brokers.messages.unacked import held_by_consumers
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.routing_keys import StepBudget, exact
from brokers.rabbitmq.structs import Queue
from brokers.registry.connections import amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, read_topology

# So many letters are looked at; the rest is taken to be alike.
EXAMINED_AT_MOST = 5000
# Where letters are chosen, so many are read to count them.
SEARCHED_AT_MOST = 50_000
_IN_INBOX = "Archived: the message had reached its delivery limit, so requeuing would have destroyed it."

# So many queues with a limit are asked for.
ASKED_AT_MOST = 20

# Exchange, routing key and the queues that they reach.
_WayKey = tuple[str, str, tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Way:
    """Letters that would go the same way. `queues`: those that they reach; none: no binding fits, and they stay."""

    exchange: str
    routing_key: str
    queues: tuple[str, ...]
    count: int


@dataclass(frozen=True, slots=True)
class Stay:
    """Letters that would stay where they are, and why."""

    reason: str
    count: int


@dataclass(frozen=True, slots=True)
class Duplicates:
    """Letters that a queue would get a second time: they died in another one."""

    queue: str
    count: int


@dataclass(frozen=True, slots=True)
class DryRun:
    """`total` letters are in the queue, `examined` of them were looked at; where looking could harm, `why` says so.

    `lost_if_rejected`: why letters that the target queue's consumer rejects would be lost, and what to do; else empty.
    `full`: a sentence for each queue that would drop messages to take them. `size`: the mean of their bodies, in bytes.
    `died_in`: the queues in which the letters died; `gone`: those of them that are no longer there.
    `held_by_consumers`: unacked messages, which are not part of `total` and can't be replayed.
    """

    total: int
    examined: int
    chosen: int = 0
    why: str = ""
    go: tuple[Way, ...] = ()
    stay: tuple[Stay, ...] = ()
    left_off: tuple[str, ...] = ()
    lost_if_rejected: str = ""
    full: tuple[str, ...] = ()
    size: float = 0
    duplicates: tuple[Duplicates, ...] = ()
    died_in: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    held_by_consumers: int = 0


def dry_run(broker: Broker, spec: Spec, target: Broker | None = None, by_whom: str = "") -> DryRun:
    """Look at a queue's letters and say what would become of them. Raises BrokerError, and ReplayError as replays do.

    Where the plan is to take letters out of the queue, none is read. A single one that turns out to be at its delivery
    limit goes to the inbox, as in each look.
    """
    max_count = min(spec.first or EXAMINED_AT_MOST, EXAMINED_AT_MOST) if spec.select.all else EXAMINED_AT_MOST
    info, plan = look.prepare(broker, spec.vhost, spec.queue, max_count, raise_limit=False)
    facts = info.facts
    total = facts.ready or 0
    refusal = refusal_of(plan, facts, spec.queue)
    if refusal:
        raise ReplayError(refusal)
    where = target or broker, spec.vhost if spec.target.vhost is None else spec.target.vhost
    if plan.method is not Method.RETURN:
        why = "No messages were read, because reading would remove them from the queue."
        lost = lost_if_rejected(spec.target.queue, read_topology(*where)) if spec.target.kind == "queue" else ""
        return DryRun(total, 0, why=why, lost_if_rejected=lost, full=_overfull_unread(spec, total, *where))
    if facts.queue_type == "classic" and not spec.select.all:
        # Reading a classic queue changes nothing, however many letters it has.
        max_count = SEARCHED_AT_MOST
    forecast = _Forecast(spec, broker, where)
    taken = 0

    def add(message: look.FoundLetter) -> None:
        nonlocal taken
        if message.inbox_id is not None:
            taken += 1
            return
        letter = message.letter
        forecast.add(
            Delivery(0, message.redelivered, letter.exchange, letter.routing_key, letter.properties, letter.body),
        )

    counted = look.look(broker, spec.vhost, spec.queue, max_count, by_whom=by_whom, each=add).facts
    held = held_by_consumers(broker, spec.vhost, spec.queue, info.record, counted.ready, counted.consumers)
    report = replace(forecast.result(total, *where), held_by_consumers=held)
    if not taken:
        return report
    return replace(report, examined=report.examined + taken, stay=(*report.stay, Stay(_IN_INBOX, taken)))


def examine(
    letters: Iterable[tuple[Delivery, str]], spec: Spec, source: Broker, where: tuple[Broker, str], total: int
) -> DryRun:
    """Say what would become of letters that were read, in the vhost `where` they would go. Raises BrokerError.

    Each comes with the reason why it may have been sent already, or with "".
    """
    forecast = _Forecast(spec, source, where)
    for letter, doubt in letters:
        forecast.add(letter, doubt)
    return forecast.result(total, *where)


class _Forecast:
    """Works out, letter by letter, where each would go in the vhost `where`. Raises BrokerError."""

    def __init__(self, spec: Spec, source: Broker, where: tuple[Broker, str]) -> None:
        queue = source, spec.vhost, spec.queue
        # Letters that have left the queue before, or may have.
        self._departed = Departures(doubted=open_doubts(*queue)) if spec.inbox else departures(*queue)
        self._spec, self._topology = spec, read_topology(*where)
        self._preparer = Preparer(spec.target, "dry", hold_after=spec.hold_after, impersonates=True)
        self._filter = LetterFilter(spec.select)
        self._ways: Counter[_WayKey] = Counter()
        self._stays: Counter[str] = Counter()
        self._left_off: Counter[str] = Counter()
        # By way and queue.
        self._duplicates: Counter[tuple[_WayKey, str]] = Counter()
        self._died_in: set[str] = set()
        self._gone: set[str] = set()
        self._examined = self._chosen = self._size = 0

    def add(self, letter: Delivery, doubt: str = "") -> None:
        """Judge a letter."""
        self._examined += 1
        first = self._spec.first
        if not self._filter.takes(letter) or (first is not None and self._chosen >= first):
            return
        self._chosen += 1
        self._size += len(letter.body)
        outgoing = self._preparer.prepare(letter, "")
        why_held = self._departed.judge(letter, digest_of(letter)).note or doubt or outgoing.held
        if why_held:
            self._stays[why_held] += 1
        elif not self._preparer.deletes:
            self._route(letter, outgoing)

    def result(self, total: int, broker: Broker, vhost: str) -> DryRun:
        """Return what was found; `total` letters are in the queue, if not more were read. Raises BrokerError."""
        self._hold_back(broker, vhost)
        spec, topology, ways = self._spec, self._topology, self._ways
        duplicates: Counter[str] = Counter()
        for (way, queue), count in self._duplicates.items():
            duplicates[queue] += min(count, ways[way])
        report = DryRun(
            max(total, self._examined),
            self._examined,
            self._chosen,
            go=tuple(Way(*way, count) for way, count in ways.most_common(50)),
            stay=tuple(Stay(reason, count) for reason, count in self._stays.most_common(50)),
            left_off=tuple(sorted(self._left_off)),
            lost_if_rejected=_lost(ways, topology) if spec.target.kind in {"queue", "own_queue"} else "",
            size=self._size / max(1, self._chosen),
            duplicates=tuple(Duplicates(*pair) for pair in (+duplicates).most_common(50)),
            died_in=tuple(sorted(self._died_in - {""})),
            gone=tuple(sorted(self._gone)),
        )
        return _with_room(report, spec, topology, broker, vhost)

    def _hold_back(self, broker: Broker, vhost: str) -> None:
        """Count the messages for queues that are down or full as staying. Raises BrokerError."""
        routes = Routes(self._topology)
        groups = {way: (routes.to(way[2]), count) for way, count in self._ways.items()}
        for (way, reason), count in forecast_held_back(
            broker, vhost, groups, self._size / max(1, self._chosen)
        ).items():
            self._ways[way] -= count
            self._stays[reason] += count
        self._ways = +self._ways

    def _route(self, letter: Delivery, outgoing: Outgoing) -> None:
        """Count the way that a letter would go."""
        try:
            headers = headers_of(letter.properties) or ()
            sent = headers_of(outgoing.properties) or ()
        except CodecError:
            headers = sent = ()
        self._left_off.update(name.decode(errors="replace") for name, _ in headers if name in DROPPED_HEADERS)
        exchange, key = outgoing.exchange.decode(errors="replace"), outgoing.routing_key.decode(errors="replace")
        router = self._topology.router
        if exchange not in router:
            self._stays[f"There is no exchange {exchange}."] += 1
            return
        queues = tuple(sorted(router.route(exchange, key, sent)))
        if not queues and self._spec.target.kind == "own_queue" and not exchange:
            self._stays[f"The source queue {key} no longer exists."] += 1
            self._gone.add(key)
            return
        if not queues:
            where = f"exchange {exchange}" if exchange else "the default exchange"
            self._stays[f"No queue is bound to {where} with the routing key {key or '(empty)'}."] += 1
            return
        self._ways[exchange, key, queues] += 1
        self._died_in.add(outgoing.died_in)
        if self._spec.target.kind == "origin" and outgoing.died_in:
            self._duplicates.update(((exchange, key, queues), queue) for queue in queues if queue != outgoing.died_in)


def _lost(ways: Iterable[tuple[str, str, tuple[str, ...]]], topology: Topology) -> str:
    """Return the first reason why a queue to which letters are sent directly would lose those that it rejects."""
    queues = sorted({key for exchange, key, _ in ways if not exchange})
    return next((why for why in (lost_if_rejected(queue, topology) for queue in queues) if why), "")


def _with_room(report: DryRun, spec: Spec, topology: Topology, broker: Broker, vhost: str) -> DryRun:
    """Add which queues have no room for the letters that would reach them. Raises BrokerError."""
    # Those that were not examined are taken to go the same ways.
    scale = report.total / report.examined if report.examined else 1
    for most in (spec.first, len(spec.select.digests)):
        if most and report.chosen:
            scale = min(scale, most / report.chosen)
    reached = [
        (topology.queues[name], round(way.count * max(1, scale)))
        for way in report.go
        for name in way.queues
        if name in topology.queues
    ]
    return replace(report, full=overfull(broker, vhost, reached, report.size))


def _overfull_unread(spec: Spec, total: int, broker: Broker, vhost: str) -> tuple[str, ...]:
    """Check a named target queue's length limit if no message could be read. Raises BrokerError."""
    queue = read_topology(broker, vhost).queues.get(spec.target.queue) if spec.target.kind == "queue" else None
    return () if queue is None else overfull(broker, vhost, [(queue, min(total, spec.first or total))], 0)


def lost_if_rejected(name: str, topology: Topology) -> str:
    """Say why a queue loses letters that were sent to it alone and are rejected, and what to do; else empty. Pure.

    Such a letter has the queue's name as its key. Unless the queue sets another one, it keeps that when it dies.
    """
    queue = topology.queues.get(name)
    if queue is None or queue.type == "stream":
        return ""
    dead = topology.dead_lettering[name]
    if dead.exchange is None or dead.keeps:
        return ""
    key = name if dead.key is None else dead.key
    if topology.router.possible(dead.exchange, exact(key), StepBudget()):
        return ""
    where = f"exchange {dead.exchange}" if dead.exchange else "the default exchange"
    remedy = (
        "Bind a queue to the exchange with this key first." if dead.exchange else f"Declare a queue named {key} first."
    )
    return f"{name} dead-letters to {where}, which has no binding for the routing key {key or '(empty)'}. {remedy}"


def overfull(broker: Broker, vhost: str, reached: Iterable[tuple[Queue, int]], size: float) -> tuple[str, ...]:
    """Return a sentence for each queue that would drop messages to take so many letters, of `size` bytes each.

    Raises BrokerError.
    """
    more: Counter[str] = Counter()
    for queue, count in reached:
        if queue.type != "stream" and (queue.declared or queue.policy or queue.operator_policy):
            more[queue.name] += count
    management, sentences = acting_management(broker), []
    for name, count in more.most_common(ASKED_AT_MOST):
        try:
            record = management.queue(vhost, name)
        except (ForbiddenError, NotFoundError):
            continue
        if reject_limits(record):
            continue  # It drops nothing, and `forecast_held_back` covers the copies that it would dead-letter.
        limits = limits_of(record)
        if not limits:
            continue
        # The statistics are seconds old, and a new queue has none yet.
        with connect(amqp_address(broker, vhost), "Warren: dry run") as connection:
            ready, _ = look.count(connection, name)
        counted = record.messages or 0
        length = counted if ready is None else ready + (record.messages_unacknowledged or 0)
        mean_size = (record.message_bytes or 0) / counted if counted else size
        current = {"max-length": length, "max-length-bytes": round(length * mean_size)}
        sentence = refusal(name, limits, current, {"max-length": count, "max-length-bytes": math.ceil(count * size)})
        sentences += [sentence] if sentence else []
    return tuple(sentences)
