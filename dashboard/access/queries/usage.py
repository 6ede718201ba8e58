"""Prepares permission usage for display: which permissions clients have used, and whether recording is working."""

import datetime as dt
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from django.db.models import Max, QuerySet

from brokers.access.analysis.levels import PERMISSIONS
from brokers.access.usage.coverage import SourceCoverage, read_coverage
from brokers.access.usage.evidence import PERIOD_MS, RecordedOperation, Usage, read_activity_per_user_and_vhost
from brokers.access.usage.models import Observation, UsageState
from brokers.access.usage.operations import FAILURES, UsageOperation, UsageSource
from brokers.core import clock
from brokers.core.nul_characters import remove_nul_characters, replace_nul_characters
from brokers.core.text import formats
from brokers.rabbitmq.libraries.generated_names import (
    build_family_regex,
    get_family,
    is_fully_generated,
    is_instance_name,
)
from brokers.registry.models import Broker

_SOURCES: Final = {
    UsageSource.POLLING: ("Polling", "Long-lived connections and consumers"),
    UsageSource.EVENTS: ("Events", "All connections, consumers, new queues and bindings, and who changed what"),
    UsageSource.CHANNELS: ("Channel metrics", "Publishes and basic.get, on channels opened while the listener runs"),
    UsageSource.LOG: ("Log", "Permission refusals and failed management sign-ins"),
}
_VERBS: Final = {
    UsageOperation.DECLARE: "Declared",
    UsageOperation.DELETE: "Deleted",
    UsageOperation.PUBLISH: "Published to",
    UsageOperation.CONSUME: "Consumed from",
    UsageOperation.GET: "Used basic.get on",
    UsageOperation.BIND_FROM: "Bound to",
    UsageOperation.BIND_TO: "Bound",
    UsageOperation.FORWARD_FROM: "Set a dead-letter or alternate exchange on",
    UsageOperation.FORWARD_TO: "Dead-letters or forwards to",
}
_ROWS: Final = 20
_NAMES: Final = 8


@dataclass(frozen=True, slots=True)
class CollectionMethodRow:
    """The status of one way of collecting permission usage, such as polling or broker events.

    - `status`: "collecting", "starting", "off", "paused" or "failed".
    - `coverage`: the fraction of the time during which data was collected.
    """

    source: UsageSource
    name: str
    records: str
    status: str
    error: str
    since: dt.datetime | None
    coverage: float | None

    @property
    def coverage_percent(self) -> str:
        return "" if self.coverage is None else formats.format_percent(self.coverage)


@dataclass(frozen=True, slots=True)
class CollectionGapRow:
    name: str
    start: dt.datetime
    end: dt.datetime
    reason: str

    @property
    def duration_text(self) -> str:
        return formats.format_duration((self.end - self.start).total_seconds())


@dataclass(frozen=True, slots=True)
class UsageStatus:
    """`gaps` lists the most recent periods without data, and `gap_count` is their total number."""

    listening: bool
    vhost: str
    sources: tuple[CollectionMethodRow, ...]
    gaps: tuple[CollectionGapRow, ...]
    gap_count: int

    @property
    def is_collection_starting(self) -> bool:
        return any(row.status == "starting" for row in self.sources)


@dataclass(frozen=True, slots=True)
class RecordedAction:
    row: Observation
    at: dt.datetime


@dataclass(frozen=True, slots=True)
class OperationUsageRow:
    """The objects of one kind of operation. `names` has the displayed names and families. `more` counts the rest."""

    verb: str
    names: tuple[str, ...]
    more: int
    at: dt.datetime


@dataclass(frozen=True, slots=True)
class PermissionUse:
    """The recorded uses of one permission, with notes on why the list may be incomplete."""

    permission: str
    lines: tuple[OperationUsageRow, ...]
    caveats: tuple[str, ...]
    is_measured: bool


@dataclass(frozen=True, slots=True)
class UserActivity:
    """`failed_sign_ins` is None if the member isn't allowed to see them."""

    since: dt.datetime | None
    sign_in: RecordedAction | None
    failed_sign_ins: list[RecordedAction] | None
    clients: list[RecordedAction]
    refusals: list[RecordedAction]
    vhosts: list[tuple[str, list[PermissionUse]]]
    more_vhosts: int
    has_events: bool
    has_log: bool


def load_usage_status(broker: Broker) -> UsageStatus:
    """The errors can name any vhost, so show them only to members with the operator role on the whole broker."""
    state, now = UsageState.objects.filter(broker=broker).first() or UsageState(), clock.now_ms()
    coverage = read_coverage(broker.pk, now - PERIOD_MS, now)
    sources = tuple(_build_usage_source_row(broker, state, one, now) for one in coverage.values())
    gaps = [
        CollectionGapRow(_SOURCES[source][0], _ms_to_datetime(gap.from_ms), _ms_to_datetime(gap.to_ms), gap.reason)
        for source, one in coverage.items()
        for gap in one.gaps
    ]
    gaps.sort(key=lambda gap: gap.end, reverse=True)
    return UsageStatus(state.listening, state.vhost, sources, tuple(gaps[:_ROWS]), len(gaps))


def list_recent_access_failures(broker: Broker, operation: UsageOperation, vhost: str = "") -> list[RecordedAction]:
    rows = Observation.objects.filter(broker=broker, operation=operation)
    return _list_latest_recorded_actions(rows.filter(vhost=remove_nul_characters(vhost)) if vhost else rows)


def get_last_seen_times(broker: Broker, users: Iterable[str], vhosts: Collection[str] | None) -> dict[str, dt.datetime]:
    """Return when each user was last active in any of the given vhosts. Pass `vhosts=None` to include all vhosts."""
    rows = _get_recorded_actions_in_vhosts(broker, vhosts).filter(
        user__in=[user for user in users if "\x00" not in user]
    )
    latest = rows.exclude(operation__in=FAILURES).values_list("user").annotate(latest=Max("last_ms"))
    return {user: _ms_to_datetime(at_ms) for user, at_ms in latest}


def get_user_activity(broker: Broker, user: str, vhosts: Collection[str] | None) -> UserActivity:
    """Pass `vhosts=None` to cover the whole broker. Only then does the result include failed sign-ins."""
    now = clock.now_ms()
    rows = _get_recorded_actions_in_vhosts(broker, vhosts).filter(user=replace_nul_characters(user))
    recent = rows.filter(last_ms__gte=now - PERIOD_MS)
    used = sorted(recent.exclude(operation__in=FAILURES).values_list("vhost", flat=True).distinct())
    usages = read_activity_per_user_and_vhost(broker, [(user, vhost) for vhost in used[:_ROWS]], now - PERIOD_MS)
    coverage = read_coverage(broker.pk, now - PERIOD_MS, now)
    return UserActivity(
        since=min(
            (_ms_to_datetime(one.first_ms) for one in coverage.values() if one.first_ms is not None), default=None
        ),
        sign_in=next(iter(_list_latest_recorded_actions(rows.filter(operation=UsageOperation.SIGN_IN))), None),
        failed_sign_ins=_list_latest_recorded_actions(rows.filter(operation=UsageOperation.FAILED_SIGN_IN))
        if vhosts is None
        else None,
        clients=_list_latest_recorded_actions(recent.filter(operation=UsageOperation.CONNECT)),
        refusals=_list_latest_recorded_actions(recent.filter(operation=UsageOperation.REFUSED)),
        vhosts=[(vhost, _summarize_usage_by_permission(usages[user, vhost])) for vhost in used[:_ROWS]],
        more_vhosts=len(used[_ROWS:]),
        has_events=coverage[UsageSource.EVENTS].active,
        has_log=coverage[UsageSource.LOG].active,
    )


def _build_usage_source_row(
    broker: Broker, state: UsageState, coverage: SourceCoverage, now: int
) -> CollectionMethodRow:
    source = coverage.source
    polling = source is UsageSource.POLLING
    error = state.polling_error if polling else state.errors.get(source, "")
    if not polling and not state.listening:
        status, error = "off", ""
    elif broker.paused:
        status, error = "paused", ""
    elif error:
        status = "failed"
    elif not polling and UsageSource.EVENTS in state.errors:
        status, error = "failed", "Requires events."
    elif coverage.active:
        status = "collecting"
    elif polling and coverage.first_ms is not None:
        status, error = "failed", "The broker has not been polled recently."
    else:
        status = "starting"
    if coverage.first_ms is None:
        return CollectionMethodRow(source, *_SOURCES[source], status, error, None, None)
    share = coverage.covered_ms / (now - coverage.first_ms) if now > coverage.first_ms else 1.0
    return CollectionMethodRow(source, *_SOURCES[source], status, error, _ms_to_datetime(coverage.first_ms), share)


def _summarize_usage_by_permission(usage: Usage) -> list[PermissionUse]:
    result = []
    for permission in PERMISSIONS:
        by_operation = defaultdict(list)
        for use in usage.get_operations_requiring_permission(permission):
            by_operation[use.operation].append(use)
        lines = tuple(_build_operation_row(uses) for uses in by_operation.values())
        limitations = list(usage.get_monitoring_limitations(permission))
        # The page explains a missing listener once, not for each permission.
        caveats = tuple(spot.text for spot in limitations if spot.code != "no_events")
        result.append(PermissionUse(permission, lines, caveats, is_measured=not limitations))
    return result


def _build_operation_row(uses: list[RecordedOperation]) -> OperationUsageRow:
    families = {get_family(use.name) for use in uses if use.pattern}
    families = {"(generated names)" if is_fully_generated(family) else family for family in families}
    patterns = {use.pattern for use in uses if use.pattern}
    named = {use.name for use in uses if not use.pattern}
    # These were recorded before their family was known, or are lasting queues that only resemble the family.
    similar = {name for name in named if patterns and build_family_regex(name) in patterns}
    names = (*sorted(named - similar), *sorted(families), *sorted(one for one in similar if not is_instance_name(one)))
    last = _ms_to_datetime(max(use.last_ms for use in uses))
    return OperationUsageRow(_VERBS[uses[0].operation], names[:_NAMES], len(names[_NAMES:]), last)


def _get_recorded_actions_in_vhosts(broker: Broker, vhosts: Collection[str] | None) -> QuerySet[Observation]:
    rows = Observation.objects.filter(broker=broker)
    return rows if vhosts is None else rows.filter(vhost__in=[vhost for vhost in vhosts if "\x00" not in vhost])


def _list_latest_recorded_actions(rows: QuerySet[Observation]) -> list[RecordedAction]:
    return [RecordedAction(row, _ms_to_datetime(row.last_ms)) for row in rows.order_by("-last_ms")[:_ROWS]]


def _ms_to_datetime(at_ms: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC)
