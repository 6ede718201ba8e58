"""Compares a permission pattern that is being typed with the user's current pattern."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from django.utils.safestring import SafeString

from brokers.access.plans.effects import BUILT_IN
from brokers.access.usage.evidence import PERIOD_MS, read_user_activity
from brokers.core import clock
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import find_typo
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow
from dashboard.access.queries.markup import render_code
from dashboard.access.queries.visible_permissions import VisibleAccess

# A slow pattern takes up to 50 ms per name.
_TIME_LIMIT_S: Final = 1.0
_VISIBLE_NAMES, _LISTED_NAMES = 6, 100


class Resource(NamedTuple):
    kind: str
    name: str

    @property
    def html(self) -> SafeString:
        return render_code(self.name)


@dataclass(frozen=True, slots=True)
class NameGroup:
    """A labeled list of names. `collapsed` is shown on request, and `omitted` names are only counted."""

    label: str
    visible: Sequence[Resource]
    collapsed: Sequence[Resource]
    omitted: int
    shows_kind: bool


@dataclass(slots=True)
class PatternPreview:
    """What a pattern matches in one vhost, and what the user would gain and lose.

    - `lost_in_use` also has names that don't exist right now, such as those of temporary queues.
    - `unchecked` counts the names that were undecidable, or not reached within the time limit.
    - If `error` is set, the pattern is invalid or undecidable, and no names were checked.
    """

    error: str = ""
    # The pattern that was probably meant, if this one looks mistyped.
    repair: str = ""
    total_queues: int = 0
    total_exchanges: int = 0
    is_changed: bool = False
    has_usage: bool = False
    can_publish_to_every_queue: bool = False
    matches: list[Resource] = field(default_factory=list)
    gained: list[Resource] = field(default_factory=list)
    lost: list[Resource] = field(default_factory=list)
    lost_in_use: list[Resource] = field(default_factory=list)
    unchecked: int = 0

    @property
    def counts(self) -> Counter[str]:
        """The number of matches, by `queue`, `exchange` and `built_in`."""
        return Counter("built_in" if name in BUILT_IN else kind for kind, name in self.matches)

    def iter_groups(self) -> Iterator[NameGroup]:
        """Yield the lists that have names, the most important first. Built-in exchanges come last in a list."""
        # Only a pattern that is being changed needs its names at a glance.
        visible = _VISIBLE_NAMES if self.is_changed else 0
        for label, resources, shows_kind in (
            ("Lost, in use", self.lost_in_use, True),
            ("Lost", self.lost, True),
            ("Gained", self.gained, True),
            ("Queues", [one for one in self.matches if one.kind == "queue"], False),
            ("Exchanges", [one for one in self.matches if one.kind == "exchange"], False),
        ):
            if names := sorted(resources, key=lambda one: one.name in BUILT_IN):
                omitted = max(len(names) - _LISTED_NAMES, 0)
                yield NameGroup(label, names[:visible], names[visible:_LISTED_NAMES], omitted, shows_kind)


def preview_pattern(access: VisibleAccess, user: str, vhost: str, permission: str, pattern: str) -> PatternPreview:
    """Return the effect of setting one permission to `pattern`. The vhost must be in `access`."""
    index, engine = access.index, access.index.access.engine
    typed = PermissionRow(user, vhost, pattern, pattern, pattern)
    typo = find_typo(index.access, typed, permission, index.names[vhost])
    repair = typo.fix if typo else ""
    if error := _describe_unusable_pattern(pattern, engine):
        return PatternPreview(error, repair)
    row = index.access.rows.get((user, vhost))
    current = getattr(row, permission) if row else ""
    queues, exchanges = index.queues[vhost].all, index.exchanges[vhost].all
    existing = dict.fromkeys(Resource("exchange", name) for name in (*exchanges, *BUILT_IN))
    existing |= dict.fromkeys(Resource("queue", name) for name in queues)
    uses = read_user_activity(access.broker, user, vhost, clock.now_ms() - PERIOD_MS).uses
    used = dict.fromkeys(Resource(use.kind, use.name) for use in uses if use.permission == permission)
    # Used names come first, so that the time limit doesn't hide the losses that matter.
    resources = used | existing
    preview = PatternPreview(
        repair=repair,
        total_queues=len(queues),
        total_exchanges=len(exchanges),
        is_changed=bool(user) and pattern != current,
        has_usage=bool(uses),
        unchecked=len(resources),
    )
    deadline = time.perf_counter() + _TIME_LIMIT_S
    for resource in resources:
        if time.perf_counter() > deadline:
            break
        after = match_expression(pattern, resource.name, engine).matches
        before = match_expression(current, resource.name, engine).matches if preview.is_changed else after
        if after is not None and before is not None:
            preview.unchecked -= 1
        if resource in used and after is False and before is not False:
            preview.lost_in_use.append(resource)
        if resource in existing:
            preview.matches += [resource] if after else []
            preview.gained += [resource] if after and before is False else []
            preview.lost += [resource] if before and after is False else []
    preview.can_publish_to_every_queue = permission == "write" and ("exchange", DEFAULT_EXCHANGE) in preview.matches
    return preview


def _describe_unusable_pattern(pattern: str, engine: Engine) -> str:
    match = match_expression(pattern, "q", engine)
    if match.invalid:
        return f"Invalid expression. {match.why}"
    return f"Warren can't evaluate this expression. {match.why}" if match.matches is None else ""
