"""The current state of a broker, filtered by the user's permissions.

A user who can see only some vhosts gets totals for those vhosts, and no details that could reveal a host name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from django.db.models import Q
from numpy.typing import NDArray

from brokers.collect.fetching.capability_cache import (
    CachedCapabilities,
    decode_capabilities,
    describe_prometheus_problems,
)
from brokers.collect.models import BrokerEvent
from brokers.collect.pacing.reasons import redact_cluster_details
from brokers.collect.state import Condition, get_broker_state, is_data_expired
from brokers.health.analysis import NAN, HealthAnalysis, VhostHealth, analyze_snapshot
from brokers.health.checks import evaluate_health
from brokers.health.dead_letters import DeadLetters
from brokers.health.detectors import Detector, DetectorRun
from brokers.health.duplicate_clusters import Cluster
from brokers.health.nodes import NodeHealth
from brokers.health.problem import Problem
from brokers.health.queues import QueueGroup
from brokers.large_tables import match_unindexed
from brokers.rabbitmq.errors import build_grant_command
from brokers.rabbitmq.hosting import Grant, GrantMethod
from brokers.rabbitmq.identity import Identity
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, get_unreachable_status
from brokers.series.current import get_metric_values_for_objects
from brokers.series.latest_snapshot import SPARK_STEP_MS, LatestMetrics, LatestSnapshot, get_latest_snapshot
from brokers.series.metrics import RATES, SELDOM, Kind
from brokers.series.rates import GAP_CADENCES, compute_rates_with_forward_fill, forward_fill_gauge
from dashboard.accounts.rights import Rights
from dashboard.common.process_checks.redis_status import add_redis_cause
from dashboard.core.batch import run_query_once_per_batch


@dataclass(frozen=True, slots=True)
class VisibleBrokerState:
    """A broker's current state, limited to what one user may see.

    For a user who can see only some vhosts, the totals cover just those vhosts, and nodes and error messages are
    omitted.
    """

    id: int
    name: str
    condition: Condition
    sees_all_vhosts: bool = True
    production: bool = False
    username: str = ""
    # The URL of RabbitMQ's management UI. Blank for users limited to some vhosts.
    official_url: str = ""
    hosting_provider: str = ""
    cadence_s: float = 5
    at_ms: int | None = None
    failing_since_ms: int | None = None
    failures: int = 0
    # No poll has finished for so long that the metrics are out of date, even if the broker is reachable.
    outdated: bool = False
    # Warren's disk is too full to store poll results.
    no_room: bool = False
    # The broker responds, but its queues can't be read.
    lacks_queues: bool = False
    # Why there is no new data, and how to fix that.
    reason_detail: str = ""
    remedy: str = ""
    version: str = ""
    erlang: str = ""
    nodes: tuple[NodeHealth, ...] = ()
    vhosts: tuple[VhostHealth, ...] = ()
    queues: tuple[QueueGroup, ...] = ()
    dead_letters: tuple[DeadLetters, ...] = ()
    totals: Mapping[str, float] = field(default_factory=dict)
    # Messages lost per second by full queues, keyed by slot.
    lost: Mapping[int, float] = field(default_factory=dict)
    begun: Mapping[tuple[str, str], int] = field(default_factory=dict)
    # The cluster's identity, used to detect a cluster that was added twice. None if unknown.
    cluster: Cluster | None = None
    # The reason why each unavailable metric is missing, keyed by metric name.
    unknown: Mapping[str, str] = field(default_factory=dict)
    # Set if the configured management URL is unreachable.
    away: UnreachableAddress | None = None
    # Why the nodes' Prometheus endpoint is unusable, and how to fix it. Blank if it works or there is none.
    prometheus_missing: str = ""
    # An alarm is blocking publishers. Set only for users who can't see the nodes.
    blocked: bool = False
    # The detectors whose results are missing. In `OpenProblems.facts`, this includes those that list problems.
    failed_detectors: frozenset[Detector] = frozenset()
    snapshot: LatestSnapshot | None = None
    vhost_slots: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))

    def build_grant_command(self, vhost: str) -> str:
        """Return the command that lets Warren read a vhost, or "" if the user can't run it."""
        return build_grant_command(vhost, self.username) if self.sees_all_vhosts and not self.hosting_provider else ""

    def describe_hosted_grant(self, vhost: str) -> str:
        """Return the instructions that replace `build_grant_command` on a hosted broker, or else ""."""
        if not (self.sees_all_vhosts and self.hosting_provider):
            return ""
        return Grant(self.username, vhosts=(vhost,)).build_instructions(GrantMethod.MANAGEMENT_UI)

    @property
    def has_fresh_data(self) -> bool:
        """Whether the broker's metrics are current."""
        return self.condition in {Condition.LIVE, Condition.LATE} and not self.outdated

    @property
    def is_polling_behind(self) -> bool:
        """Whether polling is late, failing or paused, so that pages should show the age of the data."""
        return self.condition in {Condition.UNREACHABLE, Condition.LATE, Condition.PAUSED}

    @property
    def running_node_count(self) -> int:
        """The number of nodes that are known to be running."""
        return sum(node.running == 1 for node in self.nodes)

    def list_health_problems(self, run: DetectorRun) -> list[Problem]:
        """Return the health problems that the user can see, worst first."""
        if self.outdated:
            return evaluate_health(run, self.condition, HealthAnalysis(), no_room=self.no_room)
        analysed = HealthAnalysis(self.nodes, self.vhosts, self.queues, self.dead_letters, self.totals)
        return evaluate_health(
            run,
            self.condition,
            analysed,
            failures=self.failures,
            no_room=self.no_room,
            lacks_queues=self.lacks_queues,
            away=self.away,
            unexposed=bool(self.prometheus_missing),
            blocked=self.blocked,
        )

    def get_metric_total(self, name: str) -> float:
        """Return a metric's total over the vhosts that the user can see, or NaN if it is unknown."""
        return self.totals.get(name, NAN)

    @property
    def kind(self) -> Kind:
        """`Kind.BROKER` if the totals cover the whole broker, or `Kind.VHOST` if they cover only some vhosts."""
        return Kind.BROKER if self.sees_all_vhosts else Kind.VHOST

    def get_event_start_time(self, kind: str, node: str) -> int | None:
        """Return when a problem of the given kind, such as an alarm, last started on a node.

        Return None if no such problem was recorded.
        """
        return self.begun.get((kind, node))

    def describe_poll_failure(self) -> str:
        """Explain why the broker has no new data and how to fix it.

        Only users who can see all vhosts get the details.
        """
        return " ".join(part for part in (self.reason_detail, self.remedy) if part)

    def get_sparkline(self, metric: str) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
        """Return the timestamps and values of a metric over the last hour, summed over the visible vhosts.

        Timestamps are in Unix milliseconds. Unknown values are NaN.
        """
        if self.sees_all_vhosts:
            return _read_last_hour_of_metric(self.snapshot, Kind.BROKER, np.zeros(1, dtype=np.uint32), metric)
        return _read_last_hour_of_metric(self.snapshot, Kind.VHOST, self.vhost_slots, metric)

    def get_vhost_sparkline(self, slot: int, metric: str) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
        """Return the last hour of one vhost's gauge or rate as times (Unix ms) and values."""
        return _read_last_hour_of_metric(self.snapshot, Kind.VHOST, np.array([slot], dtype=np.uint32), metric)


_STOPPED = "The collector is not running."


def list_broker_states(
    rights: Rights, now_ms: int, broker_ids: Iterable[int] | None = None
) -> list[VisibleBrokerState]:
    """Return the current state of the brokers that the user can see, sorted by name."""
    ids = None if broker_ids is None else tuple(broker_ids)
    return list(
        run_query_once_per_batch(
            ("facts", rights.scopes, now_ms, ids), lambda: _load_broker_states(rights, now_ms, ids)
        )
    )


def _load_broker_states(rights: Rights, now_ms: int, broker_ids: tuple[int, ...] | None) -> list[VisibleBrokerState]:
    rows = Broker.objects.select_related("poll_state").order_by("name")
    if broker_ids is not None:
        rows = rows.filter(id__in=broker_ids)
    brokers = [broker for broker in rows if rights.can_see_broker(broker.id)]
    begun = _load_problem_start_times([broker.id for broker in brokers if rights.can_see_whole_broker(broker.id)])
    return [_build_visible_broker_state(rights, broker, begun.get(broker.id, {}), now_ms) for broker in brokers]


def _build_visible_broker_state(
    rights: Rights, broker: Broker, begun: Mapping[tuple[str, str], int], now_ms: int
) -> VisibleBrokerState:
    run = DetectorRun(broker.id)
    sees_all_vhosts = rights.can_see_whole_broker(broker.id)
    polled = run.call(Detector.BROKER_STATE, lambda: _read_poll_state(rights, broker, begun, now_ms), default=None)
    if polled is None:
        return VisibleBrokerState(
            broker.id, broker.name, Condition.LATE, sees_all_vhosts, outdated=True, failed_detectors=run.failed
        )
    bare, capabilities = polled
    whole = run.call(Detector.SNAPSHOT, lambda: _add_snapshot(bare, rights, broker, capabilities, now_ms), default=None)
    return whole or replace(bare, failed_detectors=run.failed)


def _read_poll_state(
    rights: Rights, broker: Broker, begun: Mapping[tuple[str, str], int], now_ms: int
) -> tuple[VisibleBrokerState, CachedCapabilities | None]:
    sees_all_vhosts = rights.can_see_whole_broker(broker.id)
    state = add_redis_cause(get_broker_state(broker, now_ms))
    poll = getattr(broker, "poll_state", None)
    capabilities = decode_capabilities(poll.capabilities) if poll is not None else None
    bare = VisibleBrokerState(
        id=broker.id,
        name=broker.name,
        condition=state.condition,
        production=broker.production,
        sees_all_vhosts=sees_all_vhosts,
        username=broker.username if sees_all_vhosts else "",
        official_url=broker.management_url if sees_all_vhosts else "",
        hosting_provider=broker.hosting_provider,
        cadence_s=(max(poll.cadence_ms, broker.cadence_s * 1000) / 1000) if poll else broker.cadence_s,
        failing_since_ms=state.since_ms,
        failures=poll.failures if poll else 0,
        no_room=state.no_room,
        lacks_queues=state.lacks_queues,
        reason_detail=state.reason if sees_all_vhosts else _STOPPED if state.collector_stopped else "",
        remedy=state.remedy if sees_all_vhosts else "",
        begun=begun,
        unknown=(dict(poll.unknown) if sees_all_vhosts else redact_cluster_details(poll.unknown)) if poll else {},
        away=get_unreachable_status(broker) if sees_all_vhosts else None,
        prometheus_missing=describe_prometheus_problems(capabilities)
        if capabilities is not None and sees_all_vhosts
        else "",
    )
    return bare, capabilities


def _add_snapshot(
    bare: VisibleBrokerState, rights: Rights, broker: Broker, capabilities: CachedCapabilities | None, now_ms: int
) -> VisibleBrokerState:
    sees_all_vhosts = bare.sees_all_vhosts
    snapshot = get_latest_snapshot(broker.id)
    if snapshot is None:
        return bare
    analysed = analyze_snapshot(snapshot)
    vhost_rows = snapshot.table(Kind.VHOST)
    sees = rights.build_vhost_predicate_for_role(broker.id)
    kept = [index for index, vhost in enumerate(vhost_rows.objects) if sees(vhost.name)]
    return replace(
        bare,
        at_ms=snapshot.at_ms,
        outdated=bare.condition is Condition.LATE and is_data_expired(broker, snapshot.at_ms, now_ms),
        # Fall back to the version of the node that responded.
        version=_format_versions(node.rabbitmq_version for node in analysed.nodes)
        or (capabilities.version if capabilities else ""),
        erlang=_format_versions(node.erlang_version for node in analysed.nodes) if sees_all_vhosts else "",
        nodes=analysed.nodes if sees_all_vhosts else (),
        vhosts=tuple(analysed.vhosts[index] for index in kept),
        queues=tuple(group for group in analysed.queues if sees(group.vhost)),
        dead_letters=tuple(group for group in analysed.dead_letters if sees(group.vhost)),
        totals=analysed.totals if sees_all_vhosts else _sum_vhost_metrics(vhost_rows, kept),
        lost=analysed.lost,
        blocked=not sees_all_vhosts and any(1 in {node.memory_alarm, node.disk_alarm} for node in analysed.nodes),
        cluster=_identify_cluster(capabilities, snapshot.at_ms, analysed.nodes),
        failed_detectors=analysed.failed,
        snapshot=snapshot,
        vhost_slots=vhost_rows.slots[kept],
    )


def _identify_cluster(
    capabilities: CachedCapabilities | None, at_ms: int, nodes: Iterable[NodeHealth]
) -> Cluster | None:
    if capabilities is None:
        return None
    started = {node.name: at_ms - node.uptime * 1000 for node in nodes}
    return Cluster(Identity(capabilities.home, capabilities.cluster), started)


def _format_versions(versions: Iterable[str | None]) -> str:
    return " and ".join(sorted({version for version in versions if version}))


def _sum_vhost_metrics(table: LatestMetrics, rows: list[int]) -> dict[str, float]:
    """Sum each gauge and rate over the given vhost rows."""
    # One NaN makes the sum unknown, because a partial sum would look like the total.
    sums = {name: float(values[rows].sum()) for name, values in table.columns.items()}
    sums["vhosts"] = float(len(rows))
    return sums


def _load_problem_start_times(broker_ids: list[int]) -> dict[int, dict[tuple[str, str], int]]:
    """Return when each kind of problem, such as an alarm, last started on each broker and node."""
    starts: dict[int, dict[tuple[str, str], int]] = {}
    if not broker_ids:
        return starts
    rows = (
        BrokerEvent.objects.filter(
            match_unindexed("broker", *broker_ids) if broker_ids[1:] else Q(broker=broker_ids[0])
        )
        .exclude(severity="ok")
        .order_by("-at_ms")
        .values_list("broker_id", "kind", "node", "at_ms")[:400]
    )
    for broker_id, kind, node, at_ms in rows:
        starts.setdefault(broker_id, {}).setdefault((kind, node), at_ms)
        starts[broker_id].setdefault((kind, ""), at_ms)
    return starts


def _read_last_hour_of_metric(
    snapshot: LatestSnapshot | None, kind: Kind, slots: NDArray[np.uint32], metric: str
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Return the timestamps and values of a metric over the last hour, summed over the objects in `slots`.

    There is one value per minute, followed by the current value. Unknown values are NaN.
    """
    if snapshot is None:
        return np.empty(0, dtype=np.int64), np.empty(0)
    counter = RATES.get(metric)
    name = counter or metric
    values = [
        _sum_known_values(get_metric_values_for_objects(frame.table(kind), slots, name))
        for frame in snapshot.spark_frames
    ]
    now = snapshot.table(kind)
    rows = np.isin(now.slots, slots)
    values.append(_sum_known_values(now.get_metric_values(name)[rows]))
    times = np.append(snapshot.spark_times_ms, snapshot.at_ms)
    series = np.array(values, dtype=np.float64)
    if len(times) > 1 and times[-1] == times[-2]:
        times, series = times[:-1], series[:-1]
    if len(series) and (counter or metric in SELDOM):
        hold = compute_rates_with_forward_fill if counter else forward_fill_gauge
        gap_ms = GAP_CADENCES * max(SPARK_STEP_MS, snapshot.cadence_ms)
        series = hold(times, series, gap_ms, np.ones(len(series), dtype=np.bool_))
    return times, series


def _sum_known_values(values: NDArray[np.float64]) -> float:
    """Return the sum of the values that are not NaN, or NaN if there are none."""
    numbers = values[~np.isnan(values)]
    return float(numbers.sum()) if len(numbers) else float("nan")
