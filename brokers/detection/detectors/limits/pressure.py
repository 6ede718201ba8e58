"""Decides when the usage of a limit is a problem."""

from collections.abc import Mapping
from typing import Final

from brokers.core.clock import MINUTE_MS
from brokers.detection.detectors.limits.refusals import are_clients_failing
from brokers.detection.detectors.limits.state import LimitKey, Pressure, Resource, Scope, State, Usage

_RELEASED_SHARE: Final = 0.8
# A rolling deploy may use the headroom for this long.
_SUSTAINED_MS: Final = 150_000
_FULL_NODE_MS: Final = 50_000
# A limit this low is meant to be used in full.
_EXACT_LIMIT: Final = 4
_COLLAPSES_KEPT_MS: Final = 10 * MINUTE_MS
# Usage can touch the limit between checks, so refusals end only after this long below it.
_RELIEVED_MS: Final = 5 * MINUTE_MS


def record_collapses(state: State, usages: Mapping[LimitKey, Usage], now_ms: int) -> None:
    """Note the channel counts that were about to pass their limit, and have collapsed instead."""
    rises = {}
    for key, usage in usages.items():
        before = state.usages.get(key, usage).used
        if key.resource is not Resource.CHANNELS or usage.used is None or before is None:
            continue
        rise = usage.used - before
        # A single step is a pool that opens, so two rises in a row are required.
        earlier = state.rises.get(key, [])
        if rise > 0:
            rises[key] = [*earlier[-1:], rise]
        elif len(earlier) == 2 and usage.used < before / 2 and before + 1.2 * min(earlier) >= usage.limit:
            state.pressures.setdefault(key, Pressure(usage, now_ms)).collapses_ms.append(now_ms)
    state.rises = rises


def update_pressures(state: State, now_ms: int) -> None:
    pressures = {}
    for key, usage in state.usages.items():
        pressure = state.pressures.get(key) or Pressure(usage, now_ms, follows_change=key in state.tightened)
        is_high = key in state.pressures if usage.share is None else _update_pressure(state, key, pressure, now_ms)
        if is_high:
            pressures[key] = pressure
    state.pressures = pressures


def _update_pressure(state: State, key: LimitKey, pressure: Pressure, now_ms: int) -> bool:
    """Return whether the limit is still under pressure."""
    usage = state.usages[key]
    _forget_old_refusals(pressure, usage, now_ms)
    if not pressure.is_reported and not pressure.usage.is_near:
        pressure.since_ms = now_ms
    pressure.usage = usage
    if len(pressure.collapses_ms) > 1:
        pressure.is_refusing = True
        pressure.is_reported = True
    if not usage.is_near:
        pressure.reached_ms = None
        return bool(pressure.collapses_ms) or (pressure.is_reported and (usage.share or 0) >= _RELEASED_SHARE)
    if key.scope is Scope.USER and usage.limit == 1:
        # Each device has its own user, and the broker's totals can't show which of them is refused.
        return False
    if usage.is_reached:
        pressure.reached_ms = pressure.reached_ms or now_ms
        # A client's library enforces channel_max, so the broker sees no refusal.
        if key.scope is not Scope.CONNECTION and are_clients_failing(state.totals, key.resource, pressure.reached_ms):
            pressure.is_refusing = True
        # No node is meant to stay full.
        if key.scope in {Scope.NODE, Scope.BROKER} and now_ms - pressure.reached_ms >= _FULL_NODE_MS:
            pressure.is_refusing = True
    is_sustained = now_ms - pressure.since_ms >= _SUSTAINED_MS and not 0 < usage.limit <= _EXACT_LIMIT
    pressure.is_reported = pressure.is_reported or pressure.is_refusing or is_sustained
    return True


def _forget_old_refusals(pressure: Pressure, usage: Usage, now_ms: int) -> None:
    if usage.limit > pressure.usage.limit:
        pressure.collapses_ms = []
        pressure.is_refusing = False
    pressure.collapses_ms = [at_ms for at_ms in pressure.collapses_ms if now_ms - at_ms < _COLLAPSES_KEPT_MS]
    if usage.is_reached:
        pressure.last_reached_ms = now_ms
    elif not pressure.collapses_ms and now_ms - pressure.last_reached_ms >= _RELIEVED_MS:
        pressure.reached_ms = None
        pressure.is_refusing = False
