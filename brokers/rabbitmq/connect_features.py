"""The last step of the connection test: which features work with the entered users. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from brokers.rabbitmq.connect_verdicts import CheckStep, FeatureCheck, Verdict
from brokers.rabbitmq.errors import clipped, grant_command, quoted, set_tags_command
from brokers.rabbitmq.permission_levels import (
    FEATURES,
    LEVELS,
    MONITOR,
    VHOST_NEEDS,
    Feature,
    Level,
    Need,
    granted_by_tags,
    level_of,
)

_NAMED_VHOSTS = 3


@dataclass(frozen=True, slots=True)
class Granted:
    """What the entered users have. `by_vhost` has the vhosts that were tested, out of `vhost_count`.

    `management_user` is empty if none was entered; `tags` and `by_vhost` are then the monitoring user's.
    """

    management_user: str
    monitoring_tags: frozenset[str]
    tags: frozenset[str]
    by_vhost: Mapping[str, frozenset[Need]]
    vhost_count: int


def features_step(granted: Granted) -> CheckStep:
    """List the features, with the commands for the lowest level that is incomplete."""
    checks = {feature: _check(feature, granted) for feature in FEATURES}
    missing = [feature for feature, check in checks.items() if check.verdict is not Verdict.OK]
    sentence = f"{len(FEATURES) - len(missing)} of {len(FEATURES)} features work in all tested vhosts."
    if len(granted.by_vhost) < granted.vhost_count:
        sentence += f" Tested {len(granted.by_vhost)} of {granted.vhost_count} vhosts."
    verdict, remedy, commands = Verdict.OK, "", list[str]()
    # The step "Permissions" has the commands for the monitoring user.
    level = next((level_of(feature) for feature in missing if feature is not MONITOR), None)
    if level is not None and not granted.management_user:
        verdict, remedy = Verdict.IDLE, f"To enable more features, add a management user at the “{level.title}” level."
    elif level is not None:
        # Stopping short of the highest level is a choice, not a fault.
        verdict = Verdict.IDLE if level is LEVELS[-1] else Verdict.WARNING
        remedy = (
            f"These commands raise {clipped(granted.management_user, 80)} to the “{level.title}” level. "
            "They replace the user's current permissions in the listed vhosts."
        )
        commands = _commands(level, granted)
    return CheckStep("Features", verdict, sentence, remedy, tuple(commands), features=tuple(checks.values()))


def _check(feature: Feature, granted: Granted) -> FeatureCheck:
    by_tags = granted_by_tags(granted.monitoring_tags if feature is MONITOR else granted.tags)
    tags = [need for need in feature.needs if need not in VHOST_NEEDS and need not in by_tags]
    vhosts_lacking: defaultdict[str, list[str]] = defaultdict(list)
    for vhost, has in granted.by_vhost.items():
        if lacking := [need for need in feature.needs if need in VHOST_NEEDS - has]:
            vhosts_lacking[", ".join(lacking) if has else Need.ROW].append(vhost)
    missing = [*tags, *(f"{needs} in {_listed(vhosts)}" for needs, vhosts in vhosts_lacking.items())]
    if not missing:
        return FeatureCheck(feature.name, Verdict.OK)
    nowhere = tags or sum(map(len, vhosts_lacking.values())) == len(granted.by_vhost)
    return FeatureCheck(feature.name, Verdict.IDLE if nowhere else Verdict.WARNING, f"Requires {'; '.join(missing)}.")


def _commands(level: Level, granted: Granted) -> list[str]:
    user, by_tags = granted.management_user, granted_by_tags(granted.tags)
    tags = [tag for tag in level.tags if not granted_by_tags([tag]) <= by_tags]
    return [set_tags_command(user, {*granted.tags, *tags})] * bool(tags) + [
        grant_command(vhost, user, level.permissions)
        for vhost, needs in granted.by_vhost.items()
        if not level.granted & VHOST_NEEDS <= needs
    ]


def _listed(vhosts: Sequence[str]) -> str:
    names = ", ".join(quoted(vhost, 60) for vhost in vhosts[:_NAMED_VHOSTS])
    more = f" and {len(vhosts) - _NAMED_VHOSTS} more" if len(vhosts) > _NAMED_VHOSTS else ""
    return f"vhost{'s' if len(vhosts) > 1 else ''} {names}{more}"
