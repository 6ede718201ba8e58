"""The current state of a broker, as far as one person sees it. The fleet, broker and list pages are built on it.

A person limited to vhosts gets facts made of those vhosts alone: their sums where others get the broker's totals, no
nodes, no word of connections, no sentence that could name a host.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.collect.asking.capability_cache import CachedCapabilities, decode, without_prometheus
from brokers.collect.models import BrokerEvent
from brokers.collect.pacing.reasons import without_cluster_details
from brokers.collect.state import Condition, is_past, state_of
from brokers.health.analysis import NAN, Analysis, VhostFigures, analyse
from brokers.health.dead_letters import DeadLetters
from brokers.health.duplicate_clusters import Cluster
from brokers.health.judge import judge
from brokers.health.nodes import NodeFigures
from brokers.health.problem import Problem
from brokers.health.queues import QueueGroup
from brokers.rabbitmq.identity import Identity
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, unreachable_address_of
from brokers.series.current import aligned
from brokers.series.latest_snapshot import SPARK_STEP_MS, LatestSnapshot, LatestTable, present
from brokers.series.metrics import RATES, SELDOM, Kind
from brokers.series.rates import GAP_CADENCES, carried, held_rates
from dashboard.accounts.rights import Rights


@dataclass(frozen=True, slots=True)
class BrokerFacts:
    """One broker as one person sees it.

    `sees_all_vhosts`: the person sees all of it. Otherwise `totals` are sums over the vhosts they see, `nodes` is empty
    and the error's sentences are blank. `totals` has gauges and rates by their names in brokers.series.metrics.
    """

    id: int
    name: str
    condition: Condition
    sees_all_vhosts: bool = True
    production: bool = False
    username: str = ""
    # Of RabbitMQ's own management UI; blank for who sees only some vhosts.
    official_url: str = ""
    cadence_s: float = 5
    at_ms: int | None = None
    failing_since_ms: int | None = None
    failures: int = 0
    # No poll has ended for so long that the last figures are of the past, though the broker may answer.
    outdated: bool = False
    # There is no room to store what the broker would answer.
    no_room: bool = False
    # Why there are no new figures, and what to do.
    reason_sentence: str = ""
    remedy: str = ""
    version: str = ""
    erlang: str = ""
    nodes: tuple[NodeFigures, ...] = ()
    vhosts: tuple[VhostFigures, ...] = ()
    queues: tuple[QueueGroup, ...] = ()
    dead_letters: tuple[DeadLetters, ...] = ()
    totals: Mapping[str, float] = field(default_factory=dict)
    # How many messages a second full queues lose, by slot.
    lost: Mapping[int, float] = field(default_factory=dict)
    begun: Mapping[tuple[str, str], int] = field(default_factory=dict)
    # Who answered, to find one cluster that was added twice; None where that is not known.
    cluster: Cluster | None = None
    # Sentences on figures that can't be had now, by metric.
    unknown: Mapping[str, str] = field(default_factory=dict)
    # The management address that was entered does not answer; None: it does.
    away: UnreachableAddress | None = None
    # Why nodes' Prometheus can't be used, and what to do; blank where it can, or there is none.
    prometheus_missing: str = ""
    # An alarm blocks publishers; set for who may not see the nodes.
    blocked: bool = False
    snapshot: LatestSnapshot | None = None
    vhost_slots: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))

    @property
    def fresh(self) -> bool:
        """Its figures are of now."""
        return self.condition in {Condition.LIVE, Condition.LATE} and not self.outdated

    @property
    def lags(self) -> bool:
        """Its figures are older than they should be, or may be soon: a page says of when they are."""
        return self.condition in {Condition.UNREACHABLE, Condition.LATE, Condition.PAUSED}

    @property
    def nodes_running(self) -> int:
        """Nodes that are known to run."""
        return sum(node.running == 1 for node in self.nodes)

    def problems(self) -> list[Problem]:
        """Return what is wrong with what the person sees of it, the worst first."""
        if self.outdated:
            return judge(self.condition, Analysis(), no_room=self.no_room)
        analysed = Analysis(self.nodes, self.vhosts, self.queues, self.dead_letters, self.totals)
        return judge(
            self.condition,
            analysed,
            failures=self.failures,
            no_room=self.no_room,
            away=self.away,
            unexposed=bool(self.prometheus_missing),
            blocked=self.blocked,
        )

    def total(self, name: str) -> float:
        """Return a gauge or rate of the whole, NaN where it is unknown."""
        return self.totals.get(name, NAN)

    @property
    def kind(self) -> Kind:
        """What the totals are of: the broker, or the vhosts of it that the person sees."""
        return Kind.BROKER if self.sees_all_vhosts else Kind.VHOST

    def since(self, kind: str, node: str) -> int | None:
        """Return when something that lasts began, None where no event tells."""
        return self.begun.get((kind, node))

    def reason(self) -> str:
        """Say why there are no figures, and what to do; blank for a person who does not see the whole broker."""
        return " ".join(part for part in (self.reason_sentence, self.remedy) if part)

    def spark(self, metric: str) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
        """Return an hour of a total: times in Unix ms and values, NaN for *unknown*."""
        if self.sees_all_vhosts:
            return _hour(self.snapshot, Kind.BROKER, np.zeros(1, dtype=np.uint32), metric)
        return _hour(self.snapshot, Kind.VHOST, self.vhost_slots, metric)

    def vhost_spark(self, slot: int, metric: str) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
        """Return an hour of one vhost's gauge or rate, as `spark` does."""
        return _hour(self.snapshot, Kind.VHOST, np.array([slot], dtype=np.uint32), metric)


_STOPPED = "The collector is not running."


def facts_of(rights: Rights, now_ms: int, broker_ids: Iterable[int] | None = None) -> list[BrokerFacts]:
    """Return the facts of every broker that the person sees (or of some), by name.

    Queries: one for the brokers, one for their events, and per broker what `present` asks.
    """
    rows = Broker.objects.select_related("poll_state").order_by("name")
    if broker_ids is not None:
        rows = rows.filter(id__in=list(broker_ids))
    brokers = [broker for broker in rows if rights.sees_broker(broker.id)]
    begun = _begun([broker.id for broker in brokers if rights.sees_whole(broker.id)])
    return [_facts(rights, broker, begun.get(broker.id, {}), now_ms) for broker in brokers]


def _facts(rights: Rights, broker: Broker, begun: Mapping[tuple[str, str], int], now_ms: int) -> BrokerFacts:
    sees_all_vhosts = rights.sees_whole(broker.id)
    state = state_of(broker, now_ms)
    poll = getattr(broker, "poll_state", None)
    capabilities = decode(poll.capabilities) if poll is not None else None
    bare = BrokerFacts(
        id=broker.id,
        name=broker.name,
        condition=state.condition,
        production=broker.production,
        sees_all_vhosts=sees_all_vhosts,
        username=broker.username if sees_all_vhosts else "",
        official_url=broker.management_url if sees_all_vhosts else "",
        cadence_s=(max(poll.cadence_ms, broker.cadence_s * 1000) / 1000) if poll else broker.cadence_s,
        failing_since_ms=state.since_ms,
        failures=poll.failures if poll else 0,
        no_room=state.no_room,
        reason_sentence=state.reason if sees_all_vhosts else _STOPPED if state.collector_stopped else "",
        remedy=state.remedy if sees_all_vhosts else "",
        begun=begun,
        unknown=(dict(poll.unknown) if sees_all_vhosts else without_cluster_details(poll.unknown)) if poll else {},
        away=unreachable_address_of(broker) if sees_all_vhosts else None,
        prometheus_missing=without_prometheus(capabilities) if capabilities is not None and sees_all_vhosts else "",
    )
    snapshot = present(broker.id)
    if snapshot is None:
        return bare
    analysed = analyse(snapshot)
    vhost_rows = snapshot.table(Kind.VHOST)
    sees = rights.vhost_test(broker.id)
    kept = [index for index, vhost in enumerate(vhost_rows.objects) if sees(vhost.name)]
    return replace(
        bare,
        at_ms=snapshot.at_ms,
        outdated=state.condition is Condition.LATE and is_past(broker, snapshot.at_ms, now_ms),
        # Who may not see the nodes is told the version of the one that answers.
        version=_versions(node.rabbitmq_version for node in analysed.nodes)
        or (capabilities.version if capabilities else ""),
        erlang=_versions(node.erlang_version for node in analysed.nodes) if sees_all_vhosts else "",
        nodes=analysed.nodes if sees_all_vhosts else (),
        vhosts=tuple(analysed.vhosts[index] for index in kept),
        queues=tuple(group for group in analysed.queues if sees(group.vhost)),
        dead_letters=tuple(group for group in analysed.dead_letters if sees(group.vhost)),
        totals=analysed.totals if sees_all_vhosts else _sums(vhost_rows, kept),
        lost=analysed.lost,
        blocked=not sees_all_vhosts and any(1 in {node.memory_alarm, node.disk_alarm} for node in analysed.nodes),
        cluster=_cluster(capabilities, snapshot.at_ms, analysed.nodes),
        snapshot=snapshot,
        vhost_slots=vhost_rows.slots[kept],
    )


def _cluster(capabilities: CachedCapabilities | None, at_ms: int, nodes: Iterable[NodeFigures]) -> Cluster | None:
    if capabilities is None:
        return None
    started = {node.name: at_ms - node.uptime * 1000 for node in nodes}
    return Cluster(Identity(capabilities.home, capabilities.cluster), started)


def _versions(versions: Iterable[str | None]) -> str:
    return " and ".join(sorted({version for version in versions if version}))


def _sums(table: LatestTable, rows: list[int]) -> dict[str, float]:
    """Sum the vhosts that a person sees: gauges and rates that vhosts have."""
    # One NaN makes the sum unknown: half a sum would read as the whole.
    sums = {name: float(values[rows].sum()) for name, values in table.columns.items()}
    sums["vhosts"] = float(len(rows))
    return sums


def _begun(broker_ids: list[int]) -> dict[int, dict[tuple[str, str], int]]:
    """Return when each kind of thing last began, from the newest events of each broker."""
    starts: dict[int, dict[tuple[str, str], int]] = {}
    if not broker_ids:
        return starts
    rows = (
        BrokerEvent.objects.filter(broker_id__in=broker_ids)
        .exclude(severity="ok")
        .order_by("-at_ms")
        .values_list("broker_id", "kind", "node", "at_ms")[:400]
    )
    for broker_id, kind, node, at_ms in rows:
        starts.setdefault(broker_id, {}).setdefault((kind, node), at_ms)
        starts[broker_id].setdefault((kind, ""), at_ms)
    return starts


def _hour(
    snapshot: LatestSnapshot | None, kind: Kind, slots: NDArray[np.uint32], metric: str
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Return an hour of one gauge or rate, summed over objects: a point a minute, and now. NaN for *unknown*.

    What not every poll reads holds until its next reading is due, as everywhere.
    """
    if snapshot is None:
        return np.empty(0, dtype=np.int64), np.empty(0)
    counter = RATES.get(metric)
    name = counter or metric
    values = [_sum(aligned(frame.table(kind), slots, name)) for frame in snapshot.spark_frames]
    now = snapshot.table(kind)
    rows = np.isin(now.slots, slots)
    values.append(_sum(now.column(name)[rows]))
    times = np.append(snapshot.spark_times_ms, snapshot.at_ms)
    series = np.array(values, dtype=np.float64)
    if len(times) > 1 and times[-1] == times[-2]:
        times, series = times[:-1], series[:-1]
    if len(series) and (counter or metric in SELDOM):
        hold = held_rates if counter else carried
        gap_ms = GAP_CADENCES * max(SPARK_STEP_MS, snapshot.cadence_ms)
        series = hold(times, series, gap_ms, np.ones(len(series), dtype=np.bool_))
    return times, series


def _sum(values: NDArray[np.float64]) -> float:
    """Sum what is known; unknown where nothing is."""
    numbers = values[~np.isnan(values)]
    return float(numbers.sum()) if len(numbers) else float("nan")
