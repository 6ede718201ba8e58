"""Defines the recommended permission levels for Warren's RabbitMQ user, and the features each enables.

The levels are shown in the broker form, the connection test and docs/guides/start/brokers.md. To regenerate that part
of the docs, run `python -m brokers.rabbitmq.connect.permission_levels`.
"""

import re
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.errors import build_grant_command, build_set_tags_command


class Requirement(StrEnum):
    """A RabbitMQ user tag or vhost permission that a Warren feature needs.

    The enum values are phrases for use in error messages.
    """

    MANAGEMENT = "the management tag"
    MONITORING = "the monitoring tag"
    POLICYMAKER = "the policymaker tag"
    ADMINISTRATOR = "the administrator tag"
    IMPERSONATOR = "the impersonator tag"
    ROW = "permissions"
    READ = "read on all queues"
    WRITE = "write on all exchanges"
    TOPIC_READ = "topic read on all routing keys"
    TOPIC_WRITE = "topic write on all routing keys"
    CONFIGURE_SAFETY = "configure on warren.safety.*"
    CONFIGURE_PROBE = "configure on warren.probe.*"
    CONFIGURE_LOAD = "configure on warren.load.*"
    CONFIGURE_TAP = "configure on warren.tap.*"
    CONFIGURE = "configure on all names"


# For each configure requirement, a name prefix that the permission must match.
CONFIGURE_PREFIXES = {
    Requirement.CONFIGURE_SAFETY: "warren.safety.",
    Requirement.CONFIGURE_PROBE: "warren.probe.",
    Requirement.CONFIGURE_LOAD: "warren.load.",
    Requirement.CONFIGURE_TAP: "warren.tap.",
    Requirement.CONFIGURE: "connection-test.",
}
TOPIC_NEEDS = frozenset({Requirement.TOPIC_READ, Requirement.TOPIC_WRITE})
VHOST_NEEDS = frozenset({*TOPIC_NEEDS, Requirement.ROW, Requirement.READ, Requirement.WRITE, *CONFIGURE_PREFIXES})
_TAGS = {
    "management": {Requirement.MANAGEMENT},
    "monitoring": {Requirement.MANAGEMENT, Requirement.MONITORING},
    "policymaker": {Requirement.MANAGEMENT, Requirement.POLICYMAKER},
    "administrator": {
        Requirement.MANAGEMENT,
        Requirement.MONITORING,
        Requirement.POLICYMAKER,
        Requirement.ADMINISTRATOR,
    },
    "impersonator": {Requirement.IMPERSONATOR},
}


def get_requirements_met_by_tags(tags: Iterable[str]) -> frozenset[Requirement]:
    """One tag can meet several requirements. For example, `administrator` also counts as `monitoring`."""
    return frozenset(need for tag in tags for need in _TAGS.get(tag, ()))


@dataclass(frozen=True, slots=True)
class Feature:
    name: str
    needs: tuple[Requirement, ...]


MONITOR = Feature("Metrics, problems and topology", (Requirement.MONITORING,))
POLICIES = Feature("Policies, shovels and federation", (Requirement.POLICYMAKER, Requirement.ROW))
FEATURES = (
    MONITOR,
    Feature("Peek, archive and purge", (Requirement.READ,)),
    Feature("Publish", (Requirement.WRITE, Requirement.TOPIC_WRITE)),
    Feature("Replay", (Requirement.READ, Requirement.WRITE, Requirement.TOPIC_WRITE)),
    Feature(
        "Safety queue for messages at their delivery limit",
        (Requirement.POLICYMAKER, Requirement.CONFIGURE_SAFETY, Requirement.READ),
    ),
    Feature("Watch live", (Requirement.CONFIGURE_TAP, Requirement.READ, Requirement.WRITE, Requirement.TOPIC_READ)),
    Feature("Flow probe", (Requirement.CONFIGURE_PROBE, Requirement.READ, Requirement.WRITE)),
    Feature("Load test", (Requirement.CONFIGURE_LOAD, Requirement.READ, Requirement.WRITE)),
    POLICIES,
    Feature(
        "Queues, exchanges and bindings",
        (Requirement.MANAGEMENT, Requirement.CONFIGURE, Requirement.READ, Requirement.WRITE, Requirement.TOPIC_READ),
    ),
    Feature("Retry builder", (Requirement.POLICYMAKER, Requirement.CONFIGURE, Requirement.READ, Requirement.WRITE)),
    Feature("Close connections", (Requirement.ADMINISTRATOR,)),
    Feature("Users, permissions, vhosts and operator policies", (Requirement.ADMINISTRATOR,)),
    Feature(
        "Definitions: export, backup and import",
        (Requirement.ADMINISTRATOR, Requirement.CONFIGURE, Requirement.READ, Requirement.WRITE, Requirement.TOPIC_READ),
    ),
    Feature("Keep user_id on replay", (Requirement.IMPERSONATOR, Requirement.READ, Requirement.WRITE)),
)


@dataclass(frozen=True, slots=True)
class PermissionLevel:
    """Recommended tags and permissions for Warren's user. `permissions` has the configure, write and read patterns."""

    title: str
    username: str
    tags: tuple[str, ...]
    permissions: tuple[str, str, str]

    @property
    def granted_tags_and_permissions(self) -> frozenset[Requirement]:
        configure, write, read = self.permissions
        names = {need for need, prefix in CONFIGURE_PREFIXES.items() if configure and re.search(configure, prefix)}
        messages = {need for need, pattern in ((Requirement.WRITE, write), (Requirement.READ, read)) if pattern == ".*"}
        topics = TOPIC_NEEDS if messages else frozenset()
        return get_requirements_met_by_tags(self.tags) | {Requirement.ROW} | names | messages | topics

    @property
    def features(self) -> list[Feature]:
        """The features that this permission level enables and that lower levels don't."""
        return [feature for feature in FEATURES if get_required_level(feature) is self]

    @property
    def user_creation_script(self) -> str:
        """The rabbitmqctl commands that create such a user in the default vhost. `add_user` prompts for a password."""
        name = self.username
        commands = build_set_tags_command(name, self.tags), build_grant_command("/", name, self.permissions)
        return "\n".join((f"rabbitmqctl add_user {name}", *commands))


# Each level includes the previous one, so a single user at any level is enough.
LEVELS = (
    PermissionLevel("Monitor", "warren", ("monitoring",), ("", "", "")),
    PermissionLevel("Handle messages", "warren-messages", ("monitoring", "policymaker"), (r"^warren\.", ".*", ".*")),
    PermissionLevel("Manage", "warren-admin", ("administrator", "impersonator"), (".*", ".*", ".*")),
)


def get_required_level(feature: Feature) -> PermissionLevel:
    """Return the lowest permission level that enables a feature."""
    return next(level for level in LEVELS if level.granted_tags_and_permissions.issuperset(feature.needs))


def render_levels_as_markdown() -> str:
    """Return the table for docs/guides/start/brokers.md."""
    lines = ["| level | enables |", "|---|---|"]
    for number, level in enumerate(LEVELS):
        names = ["All of the above"] * bool(number) + [feature.name for feature in level.features]
        lines.append(f"| {level.title} | {'. '.join(names)} |")
    for level in LEVELS:
        lines += [
            "",
            f"    # {level.title}",
            *(f"    {command}" for command in level.user_creation_script.splitlines()),
        ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.stdout.write(render_levels_as_markdown())
