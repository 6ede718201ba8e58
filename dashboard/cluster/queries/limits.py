"""Lists the usage of a broker's limits as of the last check, without contacting the broker."""

from dataclasses import dataclass

from brokers.core import clock
from brokers.detection.detectors.limits.state import DETECTOR_NAME, LimitKey, Scope, State, Usage
from brokers.detection.detectors.limits.wording import describe_pressure
from brokers.findings.current import get_current_findings
from brokers.findings.storage import load_detector_state
from dashboard.accounts.rights import Rights, Role
from dashboard.common.metrics.facts import list_broker_states

_CURRENT_MS = 3 * clock.MINUTE_MS


@dataclass(frozen=True, slots=True)
class LimitRow:
    key: LimitKey
    usage: Usage
    # Empty unless the usage is a problem. A limit may be meant to be used in full.
    severity: str = ""

    @property
    def percent(self) -> int:
        return min(100, round(100 * (self.usage.share or 0)))


@dataclass(frozen=True, slots=True)
class VisibleLimits:
    # The fullest first.
    rows: list[LimitRow]
    # The scopes whose limits RabbitMQ refuses to list.
    unreadable: list[Scope]
    checked_ms: int | None
    # If false, the usage is unknown.
    is_current: bool


def list_limits(rights: Rights, broker_id: int, scope: str = "", name: str = "") -> VisibleLimits:
    """Return the limits that a user may see: all of them, those of one scope, or those of one object."""
    state = load_detector_state(broker_id, DETECTOR_NAME, State)
    checked_ms = state.totals[-1].at_ms if state.totals else None
    is_recent = clock.now_ms() - (checked_ms or 0) <= _CURRENT_MS
    is_current = is_recent and any(
        facts.has_fresh_data for facts in list_broker_states(rights, clock.now_ms(), [broker_id])
    )
    severities = _find_severities(broker_id, state)
    rows = [
        LimitRow(key, usage, severities.get(key, ""))
        if is_current
        else LimitRow(key, Usage(usage.limit, None, usage.is_estimate))
        for key, usage in state.usages.items()
        if scope in {"", key.scope}
        and name in {"", key.name}
        and rights.has_role(Role.VIEWER, broker_id, key.name if key.scope is Scope.VHOST else None)
    ]
    rows.sort(key=lambda row: (-row.percent, row.key))
    unreadable = sorted(one for one in state.refused_ms if scope in {"", one})
    return VisibleLimits(rows, unreadable, checked_ms, is_current)


def _find_severities(broker_id: int, state: State) -> dict[LimitKey, str]:
    # A limit that a leak fills has no finding of its own.
    reported = {key: describe_pressure(broker_id, key, one) for key, one in state.pressures.items() if one.is_reported}
    findings = get_current_findings(broker_id).findings if reported else ()
    expected = {one.target for one in findings if one.verdict}
    return {key: one.severity.value for key, one in reported.items() if one.target not in expected}
