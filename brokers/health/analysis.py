"""What follows from one snapshot of a broker, whoever looks at it: nodes, vhosts, queues in trouble, dead letters.

Worked out once per snapshot and process. Which part of it a person sees is decided in dashboard.queries.figures.facts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from brokers.by_broker import ByBroker
from brokers.health.dead_letters import DeadLetters, dead_letters
from brokers.health.details import decoded
from brokers.health.filling import filling_queues
from brokers.health.message_loss import loss_rates
from brokers.health.models import NewestOnly
from brokers.health.nodes import FIGURES, NodeFigures, short_names
from brokers.health.own_reads import held_by_warren
from brokers.health.queues import QueueGroup, groups, in_trouble, stuck_rows
from brokers.lag.state import ConsumerState
from brokers.measures.current_values import column
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.series.latest_snapshot import LatestSnapshot, LatestTable
from brokers.series.metrics import Kind

NAN = float("nan")


@dataclass(frozen=True, slots=True)
class VhostFigures:
    """One vhost; figures NaN where unknown, rates a second.

    `down`: queues that are down; `losing`: full ones that lose messages; `unconsumed`: others with a backlog and no
    consumer. `trouble`: the gravest other state that consumers are in, and of how many queues.
    """

    slot: int
    name: str
    readable: bool | None = None
    queues: float = NAN
    ready: float = NAN
    unacked: float = NAN
    publish_rate: float = NAN
    ack_rate: float = NAN
    deliver_rate: float = NAN
    confirm_rate: float = NAN
    confirm_gap: float = NAN
    return_rate: float = NAN
    drop_rate: float = NAN
    unconsumed: int = 0
    losing: int = 0
    down: int = 0
    trouble: tuple[ConsumerState, int] | None = None


@dataclass(frozen=True, slots=True)
class Analysis:
    """What follows from one snapshot.

    `totals` has the broker's own gauges and rates by name; `lost` how many messages a second full queues lose, by slot.
    `filling` has the seconds until a queue is full, and `stuck` the number of its stuck consumers, also by slot.
    `held` has the slots of the queues that only seem stalled or stuck because Warren is reading them.
    """

    nodes: tuple[NodeFigures, ...] = ()
    vhosts: tuple[VhostFigures, ...] = ()
    queues: tuple[QueueGroup, ...] = ()
    dead_letters: tuple[DeadLetters, ...] = ()
    totals: Mapping[str, float] = field(default_factory=dict)
    lost: Mapping[int, float] = field(default_factory=dict)
    filling: Mapping[int, float] = field(default_factory=dict)
    stuck: Mapping[int, int] = field(default_factory=dict)
    held: frozenset[int] = frozenset()


# By broker: the present that was worked on, and what came of it.
_analysed: ByBroker[tuple[LatestSnapshot, Analysis]] = ByBroker()


def analyse(snapshot: LatestSnapshot) -> Analysis:
    """Return what follows from a snapshot, worked out once per snapshot and process."""
    cached = _analysed.get(snapshot.broker_id)
    if cached is not None and cached[0] is snapshot:
        return cached[1]
    intended, slots = _newest_only(snapshot.broker_id), snapshot.table(Kind.QUEUE).slots
    lost = loss_rates(snapshot, intended, {} if cached is None else cached[1].lost)
    filling = {row: seconds for row, seconds in filling_queues(snapshot, intended).items() if row not in lost}
    held = held_by_warren(snapshot)
    troubles = groups(snapshot, in_trouble(snapshot), lost, filling, held)
    vhosts = snapshot.table(Kind.VHOST)
    analysis = Analysis(
        nodes=_nodes(snapshot.table(Kind.NODE)),
        vhosts=tuple(_vhost(snapshot, row, troubles) for row in range(len(vhosts.slots))),
        queues=troubles,
        lost={int(slots[row]): rate for row, rate in lost.items()},
        filling={int(slots[row]): seconds for row, seconds in filling.items()},
        stuck={int(slots[row]): len(names) for row, names in stuck_rows(snapshot).items() if row not in held},
        held=frozenset(int(slots[row]) for row in held),
        dead_letters=dead_letters(snapshot),
        totals={name: float(values[0]) for name, values in snapshot.table(Kind.BROKER).columns.items() if len(values)},
    )
    _analysed[snapshot.broker_id] = (snapshot, analysis)
    return analysis


def forget(broker_id: int) -> None:
    """Work a broker's snapshot out anew next time: what is known beside it has changed."""
    _analysed.forget(broker_id)


def analysed_last(broker_id: int) -> tuple[int, tuple[DeadLetters, ...]]:
    """Return the dead letters of the last snapshot that this process analysed, and its time; 0 where there was none."""
    cached = _analysed.get(broker_id)
    return (0, ()) if cached is None else (cached[0].at_ms, cached[1].dead_letters)


def _nodes(table: LatestTable) -> tuple[NodeFigures, ...]:
    short = short_names(node.name for node in table.objects)
    return tuple(_node(table, row, short) for row in range(len(table.objects)))


def _node(table: LatestTable, row: int, short: Callable[[str], str]) -> NodeFigures:
    node = table.objects[row]
    detail = decoded(node.detail, NodeDetail)
    return NodeFigures(
        slot=node.slot,
        name=node.name,
        partitions=detail.partitions,
        rabbitmq_version=detail.rabbitmq_version or "",
        erlang_version=detail.erlang_version or "",
        short=short(node.name),
        **{name: float(table.column(name)[row]) for name in FIGURES},
    )


_VHOST_FIGURES = (
    *("queues", "ready", "unacked", "publish_rate", "ack_rate", "deliver_rate"),
    *("confirm_rate", "confirm_gap", "return_rate", "drop_rate"),
)


_OTHERS = frozenset({ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND})


def _vhost(snapshot: LatestSnapshot, row: int, troubles: Sequence[QueueGroup]) -> VhostFigures:
    vhost = snapshot.table(Kind.VHOST).objects[row]
    detail = decoded(vhost.detail, VhostDetail)
    figures = {name: float(column(snapshot, Kind.VHOST, name)[row]) for name in _VHOST_FIGURES}
    own = [group for group in troubles if group.vhost == vhost.name]
    running = [group for group in own if not group.broken]
    others = Counter[ConsumerState]()
    for group in running:
        if group.state in _OTHERS and not group.loses:
            others[group.state] += group.queues
    return VhostFigures(
        vhost.slot,
        vhost.name,
        detail.readable,
        **figures,
        unconsumed=sum(group.queues for group in running if group.state is ConsumerState.STOPPED and not group.loses),
        down=sum(group.queues for group in own if group.broken),
        losing=sum(group.queues for group in running if group.loses),
        trouble=max(others.items(), default=None),
    )


def _newest_only(broker_id: int) -> frozenset[tuple[str, str]]:
    """Return the vhosts and names of the queues of a broker that keep only their newest messages on purpose."""
    return frozenset(NewestOnly.objects.filter(broker_id=broker_id).values_list("vhost", "name"))
