"""Finds unused permissions, shared accounts and unsafe fixes, based on how clients use the broker."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

from django.db.models import Max

from brokers.access.models import AccessChange
from brokers.access.records import RecordKind
from brokers.access.usage.coverage import read_coverage
from brokers.access.usage.evidence import PERIOD_MS, Usage, read_activity_per_user_and_vhost
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import FAILURES, PERMISSION_OF, UsageOperation, UsageSource
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.findings import (
    TOPIC_CODES,
    AccessFinding,
    build_name_sets,
    format_name_list,
    offer_fix,
)
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.registry.models import Broker

# Nothing is called unused before a monthly job has had the chance to run.
MIN_OBSERVED_MS: Final = 32 * DAY_MS
_SHARED_WITHIN_MS: Final = 7 * DAY_MS
_Pair = tuple[str, str]
_NOTHING: Final = frozenset({"", "^$"})
_MAX_CHECKED_NAMES: Final = 2_000
# Words that distinguish the connections of one application.
_ROLES: Final = re.compile(
    r"\b(publisher|producer|consumer|subscriber|sender|receiver|listener|worker|connection|conn|pool|pub|sub|api|web)s?\b"
)


def add_usage_findings(
    broker: Broker, access: AccessIndex, findings: Sequence[AccessFinding], now_ms: int
) -> list[AccessFinding]:
    """Add the findings that are based on usage, and a warning to each fix that would remove a permission in use."""
    fixes = [(one.user, one.vhost) for one in findings if one.fix and one.code not in TOPIC_CODES]
    usages = read_activity_per_user_and_vhost(broker, fixes, now_ms - PERIOD_MS) if fixes else {}
    checked = [
        _warn_if_fix_is_unsafe(access, finding, usages.get((finding.user, finding.vhost))) for finding in findings
    ]
    return [
        *checked,
        *_find_shared_accounts(broker, access, now_ms),
        *_find_unused_users_and_permissions(broker, access, now_ms),
    ]


def _warn_if_fix_is_unsafe(access: AccessIndex, finding: AccessFinding, usage: Usage | None) -> AccessFinding:
    if usage is None or not finding.fix or finding.code in TOPIC_CODES:
        return finding
    names = sorted({use.name for use in usage.get_operations_requiring_permission(finding.permission)})
    lost = [
        name
        for name in islice(names, _MAX_CHECKED_NAMES)
        if match_expression(finding.expression, name, access.engine).matches
        and not match_expression(finding.fix, name, access.engine).matches
    ]
    if not lost:
        return finding
    warning = (
        f"Warning: this fix would cut off access to {format_name_list([repr(name) for name in lost])}, which the user "
        "uses."
    )
    return replace(finding, says=f"{finding.says} {warning}")


def _find_shared_accounts(broker: Broker, access: AccessIndex, now_ms: int) -> Iterator[AccessFinding]:
    rows = Observation.objects.filter(
        broker=broker, operation=UsageOperation.CONNECT, last_ms__gte=now_ms - _SHARED_WITHIN_MS
    ).exclude(name="Direct")
    applications: dict[str, dict[str, str]] = defaultdict(dict)
    for user, client, library in rows.order_by("client", "detail").values_list("user", "client", "detail").distinct():
        if user in access.users and (client or library):
            # An unnamed connection may belong to any named application that uses the same library.
            applications[user].setdefault(
                _guess_application_name(client) if client else f"\0{library}", client or library
            )
            if client:
                applications[user][f"\0{library}"] = ""
    for user, found in sorted(applications.items()):
        names = tuple(sorted("Warren" if key == "warren" else name for key, name in found.items() if name))
        if len(names) > 1:
            says = (
                f"{user} appears to be shared by {len(names):,} applications: "
                f"{format_name_list([repr(one) for one in names])}."
            )
            yield AccessFinding("shared_account", Severity.NOTICE, says, user=user, names=names)


def _guess_application_name(client: str) -> str:
    """Return the first word of a connection name that isn't a generic term such as "api" or "worker"."""
    words = re.findall(r"[^\W\d]+", _ROLES.sub(" ", client.lower().replace("_", " ")))
    return words[0] if words else ""


def _find_unused_users_and_permissions(broker: Broker, access: AccessIndex, now_ms: int) -> Iterator[AccessFinding]:
    coverage = read_coverage(broker.pk, now_ms - PERIOD_MS, now_ms)
    has_events = coverage[UsageSource.EVENTS].reliable_coverage_duration_ms >= MIN_OBSERVED_MS
    observed = coverage[UsageSource.EVENTS if has_events else UsageSource.POLLING]
    if observed.covered_ms < MIN_OBSERVED_MS:
        return
    period = f"in {observed.covered_ms // DAY_MS} days of " + ("events" if has_events else "polling")
    caveat = "" if has_events else " Polling misses short-lived connections."
    used = _load_used_permissions(broker, now_ms)
    active, recent = {user for user, _ in used}, list_recent_grants(broker, now_ms - MIN_OBSERVED_MS)
    # No source sees sign-ins to the management API, which every tag allows.
    rows = {
        key: row for key, row in access.rows.items() if key[0] in access.users and not access.users[key[0]].tag_list
    }
    for user in sorted({user for user, _ in rows} - active - {user for user, _ in recent}):
        code = "unused_user" if has_events else "unseen_user"
        yield AccessFinding(code, Severity.NOTICE, f"{user} was not seen {period}.{caveat}", user=user)
    if not has_events:
        return
    candidates: dict[tuple[str, str], list[str]] = {}
    for (user, vhost), row in rows.items():
        if user not in active or (user, vhost) in recent:
            continue
        if (user, vhost) not in used:
            says = f"{user} did not connect to vhost {vhost} {period}."
            yield AccessFinding("unused_vhost", Severity.NOTICE, says, user, vhost)
        elif coverage[UsageSource.CHANNELS].reliable_coverage_duration_ms >= MIN_OBSERVED_MS:
            # RabbitMQ doesn't report redeclarations, so configure is never called unused.
            granted = (permission for permission in ("write", "read") if getattr(row, permission) not in _NOTHING)
            if unused := [permission for permission in granted if permission not in used[user, vhost]]:
                candidates[user, vhost] = unused
    if candidates:
        yield from _find_unused_read_or_write_permissions(
            access, read_activity_per_user_and_vhost(broker, candidates, now_ms - PERIOD_MS), candidates, period
        )


def _find_unused_read_or_write_permissions(
    access: AccessIndex, usages: Mapping[_Pair, Usage], candidates: Mapping[_Pair, list[str]], period: str
) -> Iterator[AccessFinding]:
    names = build_name_sets(access)
    for key, usage in usages.items():
        for permission in candidates[key]:
            if not usage.get_monitoring_limitations(permission):
                text = getattr(access.rows[key], permission)
                says = f"{key[0]} in {key[1]}: no use of {permission} {text!r} was seen {period}."
                finding = AccessFinding("unused_permission", Severity.NOTICE, says, *key, permission, text)
                # Redeclaring a queue with a dead-letter exchange requires read and write, and leaves no trace.
                yield offer_fix(finding, "^$", names[key[1]]) if access.rows[key].configure in _NOTHING else finding


def _load_used_permissions(broker: Broker, now_ms: int) -> dict[tuple[str, str], set[str]]:
    """Return the used permissions by user and vhost. The set is empty for a user who only connected."""
    rows = Observation.objects.filter(broker=broker).exclude(operation__in=FAILURES)
    latest = rows.values_list("user", "vhost", "operation").annotate(latest=Max("last_ms"))
    used: dict[tuple[str, str], set[str]] = {}
    for user, vhost, operation, _ in latest.filter(latest__gte=now_ms - PERIOD_MS):
        used.setdefault((user, vhost), set()).add(PERMISSION_OF.get(operation, ""))
    return used


def list_recent_grants(broker: Broker, since_ms: int) -> set[tuple[str, str]]:
    """Return the (user, vhost) pairs that were granted access since `since_ms`."""
    changes = AccessChange.objects.filter(broker=broker, kind=RecordKind.PERMISSIONS, before__isnull=True)
    return set(changes.filter(at_ms__gte=since_ms).values_list("user", "vhost"))
