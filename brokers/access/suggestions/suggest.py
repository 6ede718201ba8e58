"""Suggests narrower permissions for one RabbitMQ user in one vhost.

An application keeps its namespace, the shared objects that it uses and what its library needs. It also keeps what it
may use unobserved, which a stricter alternative leaves out.
"""

from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from typing import Final, Literal, get_args

import msgspec

from brokers.access.suggestions import reasons
from brokers.access.suggestions.applications import Applications
from brokers.access.suggestions.evidence import ObservedActivity
from brokers.access.suggestions.limits import RECOMMENDED_AFTER_DAYS, TENTATIVE, UNUSED_AFTER_DAYS
from brokers.access.suggestions.needs import find_needs, find_pinned_patterns
from brokers.access.suggestions.parts import build_parts
from brokers.access.suggestions.patterns import join_alternatives
from brokers.access.suggestions.reasons import Basis, Need, Reason, list_name_needs
from brokers.access.suggestions.unseen import find_passive_targets, find_unseen_needs, may_declare_any_queue
from brokers.access.suggestions.vhost_objects import VhostObjects
from brokers.core.clock import DAY_MS
from brokers.rabbitmq.permissions.decision import CONFIGURE, READ, WRITE
from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, match_expression
from brokers.rabbitmq.permissions.findings import PERMISSIONS
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow
from brokers.rabbitmq.permissions.reach import list_candidate_names

_MANAGEMENT_TAGS: Final = frozenset({"management", "policymaker", "monitoring", "administrator"})


_Parts = dict[str, dict[str, Reason]]


class PatternPart(msgspec.Struct, frozen=True):
    """Alternatives that appear in the same suggested patterns for the same reason."""

    patterns: tuple[str, ...]
    permissions: tuple[str, ...]
    basis: Basis
    reason: str


class Suggestion(msgspec.Struct, frozen=True, omit_defaults=True):
    """A suggested change to a RabbitMQ user's permissions.

    - `patterns`: the suggested regex for each permission that would change.
    - `observed_only`: stricter alternatives, which keep nothing for lack of evidence.
    - `limits`: the caveats to show with the suggestion, as keys of `LIMITS`.
    - `lost_queues`: the number of queues that the user would lose read access to.
    - `is_tentative`: whether there is too little evidence to recommend the change.
    - `observed_ms`: how long Warren observed the user.
    """

    action: Literal["keep", "narrow", "remove"] = "keep"
    patterns: dict[str, str] = {}
    observed_only: dict[str, str] = {}
    limits: tuple[str, ...] = ()
    lost_queues: int = 0
    is_tentative: bool = False
    observed_ms: int = 0
    parts: tuple[PatternPart, ...] = ()

    @property
    def is_recommended(self) -> bool:
        """Whether there is a change, and enough evidence to apply it."""
        return self.action != "keep" and not self.is_tentative


def suggest_permissions(
    row: PermissionRow,
    applications: Applications,
    engine: Engine,
    *,
    tags: Collection[str] = (),
    is_new: bool = False,
) -> Suggestion:
    """Suggest keeping, narrowing or removing permissions. Removal is never suggested for a new grant (`is_new`)."""
    evidence, objects = applications.activity.get(row.user), applications.objects
    if evidence is None:
        return Suggestion(limits=("own_user",))
    blocker = _find_reason_not_to_suggest(evidence, tags)
    if evidence.last_seen_ms is None and not evidence.uses:
        if not blocker and evidence.listened_ms >= UNUSED_AFTER_DAYS * DAY_MS:
            if is_new:
                return Suggestion(limits=("new_access",))
            return Suggestion("remove", limits=_list_observation_warnings(evidence))
        return Suggestion(limits=(blocker or "too_early",))
    if not evidence.consumed and not evidence.published:
        return Suggestion(limits=(blocker or ("no_traffic" if evidence.saw_traffic else "no_publishes"),))
    needs = list(find_needs(row.user, applications))
    strict = _join(_narrow(row, PERMISSIONS, needs, objects, engine)[0])
    if blocker or not (evidence.saw_traffic or _do_counters_cover(evidence, objects)):
        return Suggestion(
            observed_only=strict, limits=(blocker or ("counters" if evidence.saw_startup else "startup"),)
        )
    return _suggest_narrowing(row, applications, [*needs, *find_unseen_needs(row.user, applications)], strict, engine)


def _suggest_narrowing(
    row: PermissionRow, applications: Applications, needs: list[Need], strict: dict[str, str], engine: Engine
) -> Suggestion:
    evidence, objects = applications.activity[row.user], applications.objects
    is_direct = may_declare_any_queue(row.user, applications)
    permissions = (READ,) if not evidence.saw_traffic else (WRITE, READ) if is_direct else PERMISSIONS
    parts, is_incomplete = _narrow(row, permissions, needs, objects, engine)
    if passive := list(_find_passive_needs(row, _join(parts), applications, engine)):
        parts, is_incomplete = _narrow(row, permissions, needs + passive, objects, engine)
    patterns = _join(parts)
    read, unread = patterns.get(READ, row.read), objects.unconsumed & applications.unclaimed
    renamed = frozenset(
        f"{use.name}x" for use in evidence.uses if use.name in objects.self_deleting and not use.pattern
    )
    caveats: dict[str, object] = {
        "little_evidence": patterns and evidence.observed_ms < RECOMMENDED_AFTER_DAYS * DAY_MS,
        "startup": strict and not evidence.saw_startup,
        "hostname": patterns and find_pinned_patterns(row.user, applications),
        "family": patterns
        and any(use.family and applications.is_family_shared(row.user, use) for use in evidence.uses),
        "temporary": count_names_no_longer_matched(row.read, read, renamed, engine),
        "no_publishes": strict and evidence.saw_startup and not evidence.saw_traffic,
        "direct_publisher": is_direct and CONFIGURE in strict,
        "pattern": is_incomplete,
        **dict.fromkeys(("redeclare", "error_paths", *_list_observation_warnings(evidence)), patterns),
        "short_channels": patterns and evidence.has_short_channels,
        "unconsumed": evidence.listened_ms < UNUSED_AFTER_DAYS * DAY_MS
        and count_names_no_longer_matched(row.read, read, unread, engine),
        "default_exchange": WRITE in patterns and match_expression(patterns[WRITE], DEFAULT_EXCHANGE, engine).matches,
    }
    return Suggestion(
        "narrow" if patterns else "keep",
        patterns,
        {name: pattern for name, pattern in strict.items() if pattern != patterns.get(name)},
        tuple(code for code, applies in caveats.items() if applies),
        count_names_no_longer_matched(row.read, read, objects.queues, engine),
        is_tentative=bool(patterns) and any(caveats[code] for code in TENTATIVE),
        observed_ms=evidence.observed_ms,
        parts=_group_parts(parts),
    )


def count_names_no_longer_matched(before: str, after: str, names: frozenset[str], engine: Engine) -> int:
    """Count the names that the `before` pattern matches and the `after` pattern doesn't."""
    if before == after:
        return 0
    return len(_find_matching_names(before, names, engine) - _find_matching_names(after, names, engine))


def _find_reason_not_to_suggest(evidence: ObservedActivity, tags: Collection[str]) -> str:
    """Return a code that explains why no permission change can be suggested, or "" if there is no obstacle."""
    if _MANAGEMENT_TAGS.intersection(tags):
        return "management"
    if not evidence.listened_ms:
        return "polling"
    if evidence.other_protocols:
        return "protocol"
    return "truncated" if evidence.is_truncated else ""


def _list_observation_warnings(evidence: ObservedActivity) -> tuple[str, ...]:
    limits = {"short_period": evidence.listened_ms < UNUSED_AFTER_DAYS * DAY_MS, "gaps": evidence.has_gaps}
    return tuple(code for code, applies in limits.items() if applies)


def _do_counters_cover(evidence: ObservedActivity, objects: VhostObjects) -> bool:
    """Return whether the broker's counters cover all of a user's activity, or enough to include a monthly job."""
    since_ms, last_ms = objects.counted_since_ms, evidence.last_seen_ms or 0
    required_ms = max(evidence.first_seen_ms or last_ms, last_ms - UNUSED_AFTER_DAYS * DAY_MS)
    return since_ms is not None and since_ms <= required_ms


def _find_passive_needs(
    row: PermissionRow, patterns: dict[str, str], applications: Applications, engine: Engine
) -> Iterator[Need]:
    """Keep the least dangerous permission that allows a passive declare, if `patterns` would leave none."""
    # Older versions check nothing, but a suggestion should survive an upgrade.
    accepted = applications.objects.passive_permissions or PERMISSIONS
    missing = frozenset(find_passive_targets(row.user, applications))
    for permission in accepted:
        missing -= _find_matching_names(patterns.get(permission, getattr(row, permission)), missing, engine)
    for permission in (WRITE, READ, CONFIGURE):
        if permission in accepted:
            kept = _find_matching_names(getattr(row, permission), missing, engine)
            yield from list_name_needs((permission,), reasons.PASSIVE, kept)
            missing -= kept


def _narrow(
    row: PermissionRow, permissions: Sequence[str], needs: Sequence[Need], objects: VhostObjects, engine: Engine
) -> tuple[_Parts, bool]:
    """Return the parts of each permission that gets narrower, and whether building any regex failed."""
    narrowed, is_incomplete = {}, False
    for permission in permissions:
        current = getattr(row, permission)
        if not _matches_any_queue_or_exchange(current, objects, engine):
            continue
        # The default exchange can only be published to.
        wanted = [
            need
            for need in needs
            if permission in need.permissions and (permission == WRITE or need.name != DEFAULT_EXCHANGE)
        ]
        parts = build_parts(wanted, objects.names, current, engine)
        if parts is None:
            is_incomplete = True
        elif current in EVERY_NAME or any(
            count_names_no_longer_matched(current, join_alternatives(parts), existing, engine)
            for existing in (objects.queues, objects.exchanges)
        ):
            narrowed[permission] = parts
    return narrowed, is_incomplete


def _join(parts: _Parts) -> dict[str, str]:
    """Return each permission's regex, starting with the names that a reader will recognize."""
    patterns = {}
    for permission, alternatives in parts.items():
        ranked = ((get_args(Basis).index(reason.basis), part[0] in "([", part) for part, reason in alternatives.items())
        patterns[permission] = join_alternatives([part for *_, part in sorted(ranked)])
    return patterns


def _group_parts(parts: _Parts) -> tuple[PatternPart, ...]:
    permissions: dict[tuple[str, Reason], tuple[str, ...]] = {}
    for permission, alternatives in parts.items():
        for part in alternatives.items():
            permissions[part] = (*permissions.get(part, ()), permission)
    groups: dict[tuple[Reason, tuple[str, ...]], list[str]] = {}
    for (pattern, reason), names in permissions.items():
        groups.setdefault((reason, names), []).append(pattern)
    grouped = (PatternPart(tuple(sorted(group)), names, *reason) for (reason, names), group in groups.items())
    return tuple(sorted(grouped, key=lambda part: get_args(Basis).index(part.basis)))


def _matches_any_queue_or_exchange(expression: str, objects: VhostObjects, engine: Engine) -> bool:
    return expression in EVERY_NAME or any(
        _find_matching_names(expression, names, engine) for names in (objects.queues, objects.exchanges)
    )


@lru_cache(maxsize=16)
def _find_matching_names(expression: str, names: frozenset[str], engine: Engine) -> frozenset[str]:
    if expression in EVERY_NAME:
        return names
    if not expression:
        return frozenset()
    candidates = list_candidate_names(expression, _sort(names))
    return frozenset(name for name in candidates if match_expression(expression, name, engine).matches)


@lru_cache(maxsize=8)
def _sort(names: frozenset[str]) -> list[str]:
    return sorted(names)
