"""The broker permissions that Warren recommends, and the features that each level enables. Pure.

The broker form, the connection test and docs/brokers.md use this table. Print the section for the docs with
`python -m brokers.rabbitmq.permission_levels`.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.errors import grant_command, set_tags_command


class Need(StrEnum):
    """A tag, or a permission in a vhost, as error messages name it."""

    MANAGEMENT = "the management tag"
    MONITORING = "the monitoring tag"
    POLICYMAKER = "the policymaker tag"
    ADMINISTRATOR = "the administrator tag"
    IMPERSONATOR = "the impersonator tag"
    ROW = "permissions"
    READ = "read on all queues"
    WRITE = "write on all exchanges"
    CONFIGURE_SAFETY = "configure on warren.safety.*"
    CONFIGURE_PROBE = "configure on warren.probe.*"
    CONFIGURE_LOAD = "configure on warren.load.*"
    CONFIGURE = "configure on all names"


# The start of a name that the configure permission must match.
CONFIGURE_PREFIXES = {
    Need.CONFIGURE_SAFETY: "warren.safety.",
    Need.CONFIGURE_PROBE: "warren.probe.",
    Need.CONFIGURE_LOAD: "warren.load.",
    Need.CONFIGURE: "connection-test.",
}
VHOST_NEEDS = frozenset({Need.ROW, Need.READ, Need.WRITE, *CONFIGURE_PREFIXES})
_TAGS = {
    "management": {Need.MANAGEMENT},
    "monitoring": {Need.MANAGEMENT, Need.MONITORING},
    "policymaker": {Need.MANAGEMENT, Need.POLICYMAKER},
    "administrator": {Need.MANAGEMENT, Need.MONITORING, Need.POLICYMAKER, Need.ADMINISTRATOR},
    "impersonator": {Need.IMPERSONATOR},
}


def granted_by_tags(tags: Iterable[str]) -> frozenset[Need]:
    """Return what the tags grant, including the tags that they imply."""
    return frozenset(need for tag in tags for need in _TAGS.get(tag, ()))


@dataclass(frozen=True, slots=True)
class Feature:
    """A feature of Warren and what it needs on the broker."""

    name: str
    needs: tuple[Need, ...]


MONITOR = Feature("Metrics, alerts and topology", (Need.MONITORING,))
FEATURES = (
    MONITOR,
    Feature("Peek, archive and purge", (Need.READ,)),
    Feature("Publish", (Need.WRITE,)),
    Feature("Replay", (Need.READ, Need.WRITE)),
    Feature("Safety queue for messages at their delivery limit", (Need.POLICYMAKER, Need.CONFIGURE_SAFETY, Need.READ)),
    Feature("Flow probe", (Need.CONFIGURE_PROBE, Need.READ, Need.WRITE)),
    Feature("Load test", (Need.CONFIGURE_LOAD, Need.READ, Need.WRITE)),
    Feature("Policies, shovels and federation", (Need.POLICYMAKER, Need.ROW)),
    Feature("Queues, exchanges and bindings", (Need.MANAGEMENT, Need.CONFIGURE, Need.READ, Need.WRITE)),
    Feature("Retry builder", (Need.POLICYMAKER, Need.CONFIGURE, Need.READ, Need.WRITE)),
    Feature("Close connections", (Need.ADMINISTRATOR,)),
    Feature("Users, permissions, vhosts and operator policies", (Need.ADMINISTRATOR,)),
    Feature("Definitions: export, backup and import", (Need.ADMINISTRATOR, Need.CONFIGURE, Need.READ, Need.WRITE)),
    Feature("Keep user_id on replay", (Need.IMPERSONATOR, Need.READ, Need.WRITE)),
)


@dataclass(frozen=True, slots=True)
class Level:
    """A recommended RabbitMQ user. `permissions` has the configure, write and read patterns."""

    title: str
    username: str
    tags: tuple[str, ...]
    permissions: tuple[str, str, str]

    @property
    def granted(self) -> frozenset[Need]:
        """What a user of this level has."""
        configure, write, read = self.permissions
        names = {need for need, prefix in CONFIGURE_PREFIXES.items() if configure and re.search(configure, prefix)}
        messages = {need for need, pattern in ((Need.WRITE, write), (Need.READ, read)) if pattern == ".*"}
        return granted_by_tags(self.tags) | {Need.ROW} | names | messages

    @property
    def features(self) -> list[Feature]:
        """The features that this level adds to the level below it."""
        return [feature for feature in FEATURES if level_of(feature) is self]

    @property
    def script(self) -> str:
        """The commands that create the user for the vhost `/`. The first prompts for a password."""
        name = self.username
        commands = set_tags_command(name, self.tags), grant_command("/", name, self.permissions)
        return "\n".join((f"rabbitmqctl add_user {name}", *commands))


# Each level includes the one before it, so any level also works as the only user.
LEVELS = (
    Level("Monitor", "warren", ("monitoring",), ("", "", "")),
    Level("Handle messages", "warren-messages", ("monitoring", "policymaker"), (r"^warren\.", ".*", ".*")),
    Level("Manage", "warren-admin", ("administrator", "impersonator"), (".*", ".*", ".*")),
)


def level_of(feature: Feature) -> Level:
    """Return the lowest level that enables a feature."""
    return next(level for level in LEVELS if level.granted.issuperset(feature.needs))


def markdown() -> str:
    """Return the levels as docs/brokers.md shows them."""
    lines = ["| level | enables |", "|---|---|"]
    for number, level in enumerate(LEVELS):
        names = ["All of the above"] * bool(number) + [feature.name for feature in level.features]
        lines.append(f"| {level.title} | {'. '.join(names)} |")
    for level in LEVELS:
        lines += ["", f"    # {level.title}", *(f"    {command}" for command in level.script.splitlines())]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.stdout.write(markdown())
