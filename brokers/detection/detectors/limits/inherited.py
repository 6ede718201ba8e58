"""Continues the problems of clients that were reported before the check had its state, as after an upgrade."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from brokers.detection.detectors.limits.growth import Reading
from brokers.detection.detectors.limits.inventory import Inventory
from brokers.detection.detectors.limits.owners import find_owner
from brokers.detection.detectors.limits.state import Leak, LimitKey, Pressure, Resource, Scope, State
from brokers.findings.finding import Finding
from brokers.rabbitmq.libraries.client_names import normalize_client_name

_RESOURCES: Final = {"connection_leak": Resource.CONNECTIONS, "channel_leak": Resource.CHANNELS}
# No leak is smaller, so a client with fewer has released its leak.
_SMALLEST_LEAK: Final = 10


def inherit_problems(inventory: Inventory, state: State, previous: Iterable[Finding]) -> None:
    for finding in previous:
        if finding.code not in _RESOURCES:
            continue
        names = {finding.name, normalize_client_name(finding.name)}
        counts = inventory.count_by_holder(_RESOURCES[finding.code])
        holders = [one for one in counts if one.vhost == finding.vhost and (one.client or one.user) in names]
        holder = max(holders, key=counts.__getitem__, default=None)
        if holder is None or counts[holder] < _SMALLEST_LEAK:
            continue
        since_ms = finding.since_ms or inventory.now_ms
        key = LimitKey(Scope.CONNECTION, holder.name, holder.resource)
        if "leak" in finding.title:
            now = Reading(inventory.now_ms, counts[holder])
            state.leaks[holder] = Leak(find_owner(inventory, holder), Reading(since_ms, 0), now, now.value)
        elif key in state.usages:
            state.pressures[key] = Pressure(state.usages[key], since_ms, is_reported=True)
