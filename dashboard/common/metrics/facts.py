"""The current state of a broker, filtered by the user's permissions.

A user who can see only some vhosts gets totals for those vhosts, and no details that could reveal a host name.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from typing import ClassVar

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import RATES, SELDOM, Kind
from brokers.metrics.series.rates import GAP_CADENCES, compute_rates_with_forward_fill, forward_fill_gauge
from brokers.metrics.series.reduced_snapshots import SPARK_STEP_MS
from brokers.polling.pacing.reasons import redact_cluster_details
from brokers.polling.state import BrokerState
from brokers.rabbitmq.errors import build_grant_command
from brokers.rabbitmq.hosting import Grant, GrantMethod
from brokers.registry.models import Broker
from brokers.registry.slots import UNDEFINED
from brokers.status.broker_facts import BrokerFacts, load_broker_facts
from brokers.status.nodes import has_resource_alarm
from brokers.status.summary import NAN
from dashboard.accounts.rights import Rights
from dashboard.common.process_checks.redis_status import add_redis_cause
from dashboard.core.batch import get_batch_cache, run_query_once_per_batch


@dataclass(frozen=True, slots=True)
class VisibleBrokerState(BrokerFacts):
    """A broker's current state, limited to what one user may see.

    For a user who can see only some vhosts, the totals cover just those vhosts, and nodes and error messages are
    omitted.
    """

    includes_early_depths: ClassVar[bool] = True

    sees_all_vhosts: bool = True
    vhost_slots: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))

    def build_grant_command(self, vhost: str) -> str:
        """Return the command that lets Warren read a vhost, or "" if the user can't run it."""
        return build_grant_command(vhost, self.username) if self.sees_all_vhosts and not self.hosting_provider else ""

    def describe_hosted_grant(self, vhost: str) -> str:
        """Return the instructions that replace `build_grant_command` on a hosted broker, or else ""."""
        if not (self.sees_all_vhosts and self.hosting_provider):
            return ""
        return Grant(self.username, vhosts=(vhost,)).build_instructions(GrantMethod.MANAGEMENT_UI)

    def get_metric_total(self, name: str) -> float:
        """Return a metric's total over the vhosts that the user can see, or NaN if it is unknown."""
        return self.totals.get(name, NAN)

    @property
    def is_awaiting_definitions(self) -> bool:
        """Whether a new broker's queues have depths, but its dead-letter queues aren't known yet."""
        queues = self.snapshot.table(Kind.QUEUE).objects if self.snapshot else []
        return bool(queues) and all(queue.detail == UNDEFINED for queue in queues)

    @property
    def is_blocking_publishers(self) -> bool:
        """Whether a memory or disk alarm is active. It affects every vhost, so every user may know."""
        return self.has_fresh_data and self.snapshot is not None and has_resource_alarm(self.snapshot)

    @property
    def kind(self) -> Kind:
        """`Kind.BROKER` if the totals cover the whole broker, or `Kind.VHOST` if they cover only some vhosts."""
        return Kind.BROKER if self.sees_all_vhosts else Kind.VHOST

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
    query_key = ("facts", rights.scopes, now_ms, ids)
    return list(run_query_once_per_batch(query_key, lambda: _load_broker_states(rights, now_ms, ids)))


def get_brokers(broker_ids: Collection[int]) -> dict[int, Broker]:
    """Return the brokers that still exist, by ID. Within a batch, `list_broker_states` has usually loaded them."""
    loaded = get_batch_cache("brokers")
    loaded.update(Broker.objects.in_bulk([pk for pk in broker_ids if pk not in loaded]).items())
    return {pk: loaded[pk] for pk in broker_ids if pk in loaded}


def _load_broker_states(rights: Rights, now_ms: int, broker_ids: tuple[int, ...] | None) -> list[VisibleBrokerState]:
    rows = Broker.objects.select_related("poll_state").order_by("name")
    if broker_ids is not None:
        rows = rows.filter(id__in=broker_ids)
    get_batch_cache("brokers").update({broker.pk: broker for broker in rows})
    return [_build_visible_broker_state(rights, broker, now_ms) for broker in rows if rights.can_see_broker(broker.id)]


def _build_visible_broker_state(rights: Rights, broker: Broker, now_ms: int) -> VisibleBrokerState:
    if rights.can_see_whole_broker(broker.id):
        facts = load_broker_facts(VisibleBrokerState, broker, now_ms, add_redis_cause)
        return replace(facts, vhost_slots=facts.snapshot.table(Kind.VHOST).slots) if facts.snapshot else facts
    facts = load_broker_facts(VisibleBrokerState, broker, now_ms, _hide_poll_error)
    unknown = redact_cluster_details(facts.unknown)
    facts = replace(facts, sees_all_vhosts=False, username="", official_url="", erlang="", nodes=(), unknown=unknown)
    if facts.snapshot is None:
        return facts
    vhost_rows = facts.snapshot.table(Kind.VHOST)
    sees = rights.build_vhost_predicate_for_role(broker.id)
    kept = [index for index, vhost in enumerate(vhost_rows.objects) if sees(vhost.name)]
    return replace(
        facts,
        vhosts=tuple(facts.vhosts[index] for index in kept),
        dead_letters=tuple(group for group in facts.dead_letters if sees(group.vhost)),
        totals=_sum_vhost_metrics(vhost_rows, kept),
        vhost_slots=vhost_rows.slots[kept],
    )


def _hide_poll_error(state: BrokerState) -> BrokerState:
    return replace(state, reason=_STOPPED if state.collector_stopped else "", remedy="")


def _sum_vhost_metrics(table: LatestMetrics, rows: list[int]) -> dict[str, float]:
    """Sum each gauge and rate over the given vhost rows."""
    # One NaN makes the sum unknown, because a partial sum would look like the total.
    sums = {name: float(values[rows].sum()) for name, values in table.columns.items()}
    sums["vhosts"] = float(len(rows))
    return sums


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
