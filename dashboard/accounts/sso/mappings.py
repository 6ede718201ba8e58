"""Looks up and edits the mappings from single sign-on groups to roles and teams."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from django.db import transaction
from django.db.models import Q

from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.grant_labels import describe_role
from dashboard.accounts.models import Permission, Role
from dashboard.accounts.rights import increment_epoch
from dashboard.accounts.sso.models import GroupMapping


@dataclass(frozen=True, slots=True)
class ResolvedGroups:
    """The roles and teams that a user's single sign-on groups are mapped to."""

    roles: tuple[GroupMapping, ...]
    teams: tuple[GroupMapping, ...]
    unmapped: tuple[str, ...]

    @property
    def can_sign_in(self) -> bool:
        """Whether at least one of the groups is mapped to a role. Team membership alone doesn't allow signing in."""
        return bool(self.roles)

    def find_groups_differing_only_in_case(self) -> list[tuple[str, str]]:
        """Return (user's group, mapped group) pairs whose names would match with different capitalization."""
        mapped = {name.casefold(): name for name in GroupMapping.objects.values_list("group", flat=True)}
        return [(name, mapped[name.casefold()]) for name in self.unmapped if name.casefold() in mapped]


def resolve_groups(groups: Iterable[str]) -> ResolvedGroups:
    """Return the role and team mappings that match these groups. Group names are case-sensitive."""
    names = set(groups)
    matching = [row for row in GroupMapping.objects.select_related("broker", "team") if row.group in names]
    roles = tuple(row for row in matching if row.role)
    teams = tuple(row for row in matching if not row.role and roles)
    return ResolvedGroups(roles, teams, tuple(sorted(names - {row.group for row in matching})))


def describe_mapping(mapping: GroupMapping) -> str:
    """Return a description such as `viewer on all brokers` or `team Payments`."""
    if mapping.team and not mapping.role:
        return f"team {mapping.team.name}"
    return describe_role(
        Role(mapping.role), mapping.broker, mapping.vhost_pattern, mapping.extra_permissions, mapping.team
    )


def build_role_mapping(
    group: str,
    role: Role,
    broker: Broker | None,
    vhost_pattern: str,
    extra_permissions: Collection[Permission],
    team: Team | None = None,
) -> GroupMapping:
    """Return an unsaved mapping from a group to a role. `extra_permissions` applies only to operators."""
    permissions = sorted(permission.value for permission in extra_permissions) if role == Role.OPERATOR else []
    return GroupMapping(
        group=group, role=role.value, broker=broker, vhost_pattern=vhost_pattern, permissions=permissions, team=team
    )


@transaction.atomic
def save_mapping(mapping: GroupMapping) -> str | None:
    """Save a group mapping. A role replaces the group's others as in `members.grant_role`.

    Return a description of the replaced mapping, or None if there was none.
    """
    # This locks the epoch's row, which serializes all changes to mappings and grants.
    increment_epoch()
    rows = GroupMapping.objects.filter(group=mapping.group, broker=mapping.broker, vhost_pattern=mapping.vhost_pattern)
    rows = rows.exclude(role="") if mapping.role else rows.filter(role="")
    if mapping.team:
        rows = rows.filter(Q(team=None) | Q(team=mapping.team))
    replaced = ", ".join(map(describe_mapping, rows))
    existing = rows.filter(team=mapping.team).first()
    rows.exclude(pk=existing.pk if existing else 0).delete()
    mapping.pk = existing.pk if existing else None
    mapping.save()
    return replaced or None
