"""Reports connections, channels, queues and consumers that near or reach a limit, or keep growing without one."""

import math
from typing import Final

from brokers.core.clock import MINUTE_MS
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.detection.detectors.limits.findings import build_findings
from brokers.detection.detectors.limits.inventory import Inventory
from brokers.detection.detectors.limits.leaks import update_leaks
from brokers.detection.detectors.limits.owners import identify_largest_holder
from brokers.detection.detectors.limits.pressure import record_collapses, update_pressures
from brokers.detection.detectors.limits.refusals import add_totals
from brokers.detection.detectors.limits.state import DETECTOR_NAME, Resource, Scope, State
from brokers.detection.detectors.limits.usage import measure_usage, record_active_users, refresh_limits
from brokers.findings.models import Source
from brokers.findings.silences.cache import load_expectations

# Every second check.
_EVERY_MS: Final = 50_000
_SELDOM_MS: Final = 5 * MINUTE_MS
# The more connections a broker has, the less often they are listed.
_MS_PER_CONNECTION: Final = 12
_FEW_CONNECTIONS: Final = 500


def detect(context: Context) -> Result:
    now_ms = context.now_ms
    inventory = Inventory(context)
    state = context.load_state(State)
    state.totals = add_totals(state.totals, context.snapshot, now_ms)
    if state.listed is None:
        record_active_users(inventory, state)
    limits = (state.configured, state.node_limit)
    if now_ms - state.configured_ms >= _EVERY_MS:
        refresh_limits(inventory, state)
    has_new_limits = limits != (state.configured, state.node_limit)
    is_listing = inventory.can_list(Resource.CONNECTIONS) and (has_new_limits or _is_listing_due(state))
    usages = measure_usage(inventory, state, list_connections=is_listing)
    if is_listing:
        record_active_users(inventory, state)
        record_collapses(state, usages, now_ms)
        update_leaks(inventory, state, Resource.CONNECTIONS, state.unchanged_ms)
        update_leaks(inventory, state, Resource.CHANNELS, state.unchanged_ms)
        state.listed = state.totals[-1]
    if not _have_totals_changed(state):
        state.unchanged_ms = now_ms
    _count_queues_and_consumers(inventory, state)
    state.usages = usages
    update_pressures(state, now_ms)
    for key, pressure in state.pressures.items():
        # A connection has one client, and may have closed since it was listed.
        if key.scope is Scope.CONNECTION:
            is_due = not pressure.identified_ms
        else:
            is_due = pressure.is_reported and now_ms - pressure.identified_ms >= _SELDOM_MS
        if is_due:
            identify_largest_holder(inventory, key, pressure)
    findings, endings = build_findings(
        context.broker.pk,
        state,
        context.previous,
        lambda one: load_expectations(context.broker.pk).covers(one.kind, one.vhost, one.name, one.code),
    )
    return Result(findings, endings, state=state)


def _have_totals_changed(state: State) -> bool:
    now = state.totals[-1]
    listed = state.listed
    return listed is None or now.connections != listed.connections or abs(now.channels - listed.channels) > 0


def _is_listing_due(state: State) -> bool:
    if state.listed is None:
        return True
    now = state.totals[-1]
    age_ms = now.at_ms - state.listed.at_ms
    if age_ms < now.connections * _MS_PER_CONNECTION:
        return False
    limits = [(key.resource, one.limit) for key, one in state.usages.items() if key.resource is not Resource.QUEUES]
    # RabbitMQ's list lags behind its totals, and one client may take what another releases.
    is_within_reach = any(getattr(now, resource) >= limit / 2 for resource, limit in limits)
    if _have_totals_changed(state):
        return age_ms >= _EVERY_MS or (bool(limits) and now.connections <= _FEW_CONNECTIONS)
    if state.leaks or is_within_reach:
        return age_ms >= _EVERY_MS
    return bool(limits) and age_ms >= _SELDOM_MS


def _count_queues_and_consumers(inventory: Inventory, state: State) -> None:
    # Queues that are missing from an incomplete poll haven't been released.
    if inventory.now_ms - state.queues_counted_ms < _EVERY_MS or not inventory.snapshot.complete:
        return
    for resource in (Resource.QUEUES, Resource.CONSUMERS):
        if not math.isnan(inventory.get_total(resource)):
            update_leaks(inventory, state, resource, state.queues_counted_ms)
    state.queues_counted_ms = inventory.now_ms


DETECTOR = Detector(
    name=DETECTOR_NAME, label="Limit and leak check", detect=detect, schedule=Schedule.URGENT, source=Source.CLIENTS
)
