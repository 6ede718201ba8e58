"""Finds security problems in the permissions of a whole broker.

Many users share the same regexes, even on a broker with 100,000 permission entries. To save time, each distinct regex
is checked only once per vhost.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.levels import PERMISSIONS
from brokers.access.analysis.unmatched_patterns import find_unmatched_patterns
from brokers.access.queue_facts import QueueFacts, load_queue_facts
from brokers.access.queue_findings import drop_covered_findings
from brokers.access.revert_findings import iter_revert_findings
from brokers.access.usage_findings import add_usage_findings
from brokers.core import clock
from brokers.core.severity import RANKS, Severity
from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, match_expression
from brokers.rabbitmq.permissions.findings import AccessFinding, audit_permissions, find_typo, has_full_permissions
from brokers.rabbitmq.permissions.joined_names import is_simple_regex
from brokers.rabbitmq.permissions.model import AccessIndex, Exchange, PermissionRow
from brokers.rabbitmq.permissions.reach import list_anchored_prefixes, list_candidate_names
from brokers.rabbitmq.permissions.typos import may_have_typo

# Matches expressions with no pitfalls: anchored at the start, with no alternation or glob-style `*`.
_SOUND: Final = re.compile(r"\^(?:[^$|*]|(?<=\.)\*)*(?:\$$)?")
_PLAIN: Final = re.compile(r"\^(?:[\w-]|\\\.|\.\*?)*+\$?")


def compute_all_security_findings(index: PermissionIndex) -> list[AccessFinding]:
    """Return the security findings that don't depend on usage, most severe first. This needs no database."""
    index.queue_audit.match_durable_queues()
    unsorted = [*_audit_users_and_topic_permissions(index.access)]
    for vhost, rows in index.by_vhost.items():
        unsorted += _audit_permission_regexes_in_vhost(index, vhost, rows)
    return sorted(unsorted, key=_get_sort_key)


def merge_usage_findings(index: PermissionIndex, findings: list[AccessFinding]) -> list[AccessFinding]:
    """Return `findings` plus the findings derived from recorded permission usage, sorted by severity."""
    return drop_covered_findings(merge_overlapping_usage_findings(index, findings), findings)


def merge_overlapping_usage_findings(index: PermissionIndex, findings: list[AccessFinding]) -> list[AccessFinding]:
    """Like `merge_usage_findings`, but also report full permissions per vhost, as `other_queues`."""
    facts, now_ms = QueueFacts(), clock.now_ms()
    if index.broker is not None:
        facts = load_queue_facts(index.broker, now_ms)
        findings = add_usage_findings(index.broker, index.access, findings, now_ms)
        findings += iter_revert_findings(index.broker, now_ms)
    per_vhost = index.queue_audit.list_findings(facts)
    # Full permissions must not rank below a part of them.
    severe = {(one.user, one.vhost) for one in per_vhost if one.severity is Severity.WARNING}
    findings = [
        replace(one, severity=Severity.WARNING)
        if one.code == "everything" and any((one.user, vhost) in severe for vhost in one.names)
        else one
        for one in findings
    ]
    return sorted([*findings, *per_vhost, *find_unmatched_patterns(index, findings)], key=_get_sort_key)


def _get_sort_key(finding: AccessFinding) -> tuple[int, str, str, str, str]:
    return RANKS[finding.severity], finding.code, finding.user, finding.vhost, finding.permission


def _audit_users_and_topic_permissions(access: AccessIndex) -> list[AccessFinding]:
    rows: dict[tuple[str, str], PermissionRow] = {}
    monitoring = {name for name, user in access.users.items() if "monitoring" in user.tag_list}
    reaching: set[str] = set()
    for key, row in access.rows.items():
        if has_full_permissions(row, access.engine):
            rows[key] = row
        elif row.user in monitoring or row.user not in reaching:
            rows[key] = PermissionRow(row.user, row.vhost, "", "", "")
        reaching.add(row.user)
    return audit_permissions(replace(access, rows=rows, exchanges={}, queues={}))


def _audit_permission_regexes_in_vhost(
    index: PermissionIndex, vhost: str, rows: Mapping[str, PermissionRow]
) -> Iterator[AccessFinding]:
    """Check each distinct expression once, and repeat its findings for every user who has it."""
    alike: dict[tuple[str, str], list[str]] = {}
    for user, row in rows.items():
        for permission in PERMISSIONS:
            text = getattr(row, permission)
            if text and text not in EVERY_NAME:
                alike.setdefault((permission, text), []).append(user)
    for (permission, text), users in alike.items():
        row = PermissionRow(users[0], vhost, **{name: text if name == permission else "" for name in PERMISSIONS})
        for finding in _audit_permission_regex(index, row, permission):
            yield finding
            says = finding.says.removeprefix(users[0])
            yield from (replace(finding, user=user, says=f"{user}{says}") for user in users[1:])


def _audit_permission_regex(index: PermissionIndex, row: PermissionRow, permission: str) -> list[AccessFinding]:
    text = getattr(row, permission)
    # A repair is judged by the names that the regex doesn't match, which the reduced index leaves out.
    if may_have_typo(text) and (typo := find_typo(index.access, row, permission, index.names[row.vhost])):
        return [typo]
    if is_simple_regex(text) and _SOUND.fullmatch(text) and not _is_invalid(text, index.access.engine):
        return []
    return audit_permissions(_build_access_index_for_one_user(index, row, text))


def _is_invalid(text: str, engine: Engine) -> bool:
    """A plain name or prefix is always valid, and a broker can have too many of them to compile."""
    return not _PLAIN.fullmatch(text) and match_expression(text, "", engine).invalid


def _build_access_index_for_one_user(index: PermissionIndex, row: PermissionRow, text: str) -> AccessIndex:
    """Return a minimal index for checking the regex `text`. For speed, it omits names that clearly don't match."""
    engine, queues, exchanges = index.access.engine, index.queues[row.vhost], index.exchanges[row.vhost]
    simple = is_simple_regex(text)
    prefixes = list_anchored_prefixes(text)
    if simple:
        names, others = queues.find_matches(text, engine), exchanges.find_matches(text, engine)
    elif prefixes and "" not in prefixes:
        names, others = list_candidate_names(text, queues.all), list_candidate_names(text, exchanges.all)
    else:
        # If matching is too slow, check only the expression itself.
        for matcher in (queues, exchanges):
            matcher.count_matches(text, engine)
        slow = text in queues.timed_out or text in exchanges.timed_out
        names, others = ((), ()) if slow else (queues.all, exchanges.all)
    return AccessIndex(
        rabbitmq=index.access.rabbitmq,
        engine=Engine(old=False, bounded=engine.bounded) if simple else engine,
        users={},
        vhosts=frozenset({row.vhost}),
        rows={(row.user, row.vhost): row},
        topics={},
        exchanges={(row.vhost, name): Exchange(name, row.vhost) for name in others},
        queues={row.vhost: tuple(names)},
    )
