"""Fetches the permissions and usage data for an access review."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from brokers.access.reviews.snapshot import (
    AccessSnapshot,
    Coverage,
    DataSourceCoverage,
    OperationUsage,
    TopicPermission,
)
from brokers.access.state import fetch_access_state
from brokers.access.suggestions.applications import Applications
from brokers.access.suggestions.evidence import ObservedActivity, ObservedOperation
from brokers.access.suggestions.limits import UNUSED_AFTER_DAYS
from brokers.access.suggestions.observed import summarize_user_activity
from brokers.access.suggestions.suggest import suggest_permissions
from brokers.access.suggestions.vhost_objects import VhostObjects, read_vhost_objects
from brokers.access.usage.coverage import read_coverage
from brokers.access.usage.evidence import Refusal, read_activity_per_user_and_vhost, read_refused_operations
from brokers.access.usage_findings import list_recent_grants
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.registry.models import Broker

MAX_ENTRIES: Final = 20_000
_NAMES_KEPT: Final = 20


class ReviewError(Exception):
    """Raised when an action on an access review is rejected. `field` names the invalid input, if any."""

    def __init__(self, message: str, field: str = "") -> None:
        super().__init__(message)
        self.field = field


@dataclass(frozen=True, slots=True)
class ReviewData:
    """Each user's permissions and usage in each vhost. `began_ms` is when Warren started fetching them."""

    began_ms: int
    vhosts: frozenset[str]
    snapshots: dict[tuple[str, str], AccessSnapshot]
    coverage: Coverage


def fetch_permissions_and_usage(broker: Broker, vhost: str, since_ms: int, user: str = "") -> ReviewData:
    """Fetch usage since `since_ms`. An empty `vhost` or `user` selects all. Raises BrokerError and ReviewError."""
    now_ms, state = clock.now_ms(), fetch_access_state(broker)
    access = state.access
    rows = {key: row for key, row in access.rows.items() if vhost in {"", row.vhost} and user in {"", row.user}}
    if len(rows) > MAX_ENTRIES:
        message = f"A review can have up to {MAX_ENTRIES:,} entries, and this one would have {len(rows):,}."
        raise ReviewError(f"{message} Review one vhost at a time.", "vhost")
    objects = read_vhost_objects(broker, vhost, now_ms) if rows else {}
    # One user's suggestion depends on what all users of the vhost do.
    vhosts = {name: objects.get(name) or VhostObjects() for _, name in rows}
    pairs = (pair for pair in access.rows if pair[1] in vhosts)
    usages = read_activity_per_user_and_vhost(broker, pairs, since_ms, with_startup=True)
    refusals = defaultdict[tuple[str, str], list[Refusal]](list)
    for refusal in read_refused_operations(broker, since_ms):
        refusals[refusal.user, refusal.vhost].append(refusal)
    activity = {pair: summarize_user_activity(usage, refusals[pair], vhosts[pair[1]]) for pair, usage in usages.items()}
    by_vhost = defaultdict[str, dict[str, ObservedActivity]](dict)
    for (user_name, name), seen in activity.items():
        if user_name not in {broker.username, state.acting}:
            by_vhost[name][user_name] = seen
    applications = {
        name: Applications(vhosts[name], by_vhost[name], (access.rows[one, name] for one in by_vhost[name]))
        for name in vhosts
    }
    new = list_recent_grants(broker, now_ms - UNUSED_AFTER_DAYS * DAY_MS)
    snapshots = {}
    for key, row in sorted(rows.items(), key=lambda item: item[1].vhost):
        usage, evidence = usages[key], activity[key]
        tags = access.users[row.user].tag_list if row.user in access.users else ()
        snapshots[key] = AccessSnapshot(
            permissions={name: getattr(row, name) for name in PERMISSIONS},
            suggestion=suggest_permissions(row, applications[row.vhost], access.engine, tags=tags, is_new=key in new),
            tags=tags,
            topics=tuple(TopicPermission(one.exchange, one.write, one.read) for one in access.topics.get(key, ())),
            last_seen_ms=usage.last_seen_ms,
            clients=tuple(dict.fromkeys(filter(None, (one.name or one.library for one in usage.clients))))[:5],
            used=_group_usage_by_operation(evidence.uses),
            unmeasured=_list_unmeasured_permissions(evidence),
        )
    sources = {
        str(source): DataSourceCoverage(coverage.first_ms, coverage.share, len(coverage.gaps))
        for source, coverage in read_coverage(broker.pk, since_ms, now_ms).items()
    }
    return ReviewData(now_ms, access.vhosts, snapshots, Coverage(access.rabbitmq, sources))


def _list_unmeasured_permissions(evidence: ObservedActivity) -> tuple[str, ...]:
    """Declarations require broker events, and publishes and gets also require channel metrics."""
    if not evidence.listened_ms or evidence.other_protocols or evidence.is_truncated:
        return PERMISSIONS
    return () if evidence.saw_traffic or evidence.last_seen_ms is None else ("write", "read")


def _group_usage_by_operation(uses: Iterable[ObservedOperation]) -> tuple[OperationUsage, ...]:
    names = defaultdict[tuple[str, str, str], list[str]](list)
    for use in uses:
        names[use.permission, use.operation, use.kind].append(use.name)
    return tuple(OperationUsage(*key, len(group), tuple(sorted(group)[:_NAMES_KEPT])) for key, group in names.items())
