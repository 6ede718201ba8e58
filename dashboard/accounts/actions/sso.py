"""Audited changes to the mappings from single sign-on groups to roles and teams.

Changes require the administrator role on all brokers, and take effect immediately.
"""

from dashboard.accounts.audit import Actor, act
from dashboard.accounts.models import Role
from dashboard.accounts.sso import mappings
from dashboard.accounts.sso.models import GroupMapping
from dashboard.accounts.sso.sync import sync_members_of_group


def save_mapping(actor: Actor, mapping: GroupMapping) -> None:
    """Save a mapping, replacing the group's mapping for the same team, or brokers and vhosts. Raises RefusedError."""
    after = {"grants": mappings.describe_mapping(mapping)}
    with act(actor, "sso.mapping.save", needs=Role.ADMINISTRATOR, subject=mapping.group, intent=after) as done:
        replaced = mappings.save_mapping(mapping)
        done.record_change({"grants": replaced} if replaced else None, after)
        sync_members_of_group(mapping.group)


def delete_mapping(actor: Actor, mapping: GroupMapping) -> None:
    """Delete a mapping from a single sign-on group to a role or team. Raises RefusedError."""
    before = {"grants": mappings.describe_mapping(mapping)}
    with act(actor, "sso.mapping.delete", needs=Role.ADMINISTRATOR, subject=mapping.group, intent=before) as done:
        mapping.delete()
        done.record_change(before, None)
        sync_members_of_group(mapping.group)
