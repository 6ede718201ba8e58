"""Shortcuts for the single sign-on tests."""

from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.actions import sso as acting
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.models import Permission, Role, User
from dashboard.accounts.sso import mappings
from dashboard.accounts.sso.models import GroupMapping


def map_role(
    group: str, role: Role, broker: Broker | None = None, pattern: str = "", *permissions: Permission
) -> GroupMapping:
    mapping = mappings.build_role_mapping(group, role, broker, pattern, permissions)
    acting.save_mapping(get_command_line_actor(), mapping)
    return mapping


def list_roles(username: str) -> list[str]:
    return sorted(map(describe_grant, User.objects.get(username=username).grants.all()))


def is_signed_in(client: Client) -> bool:
    return client.get("/api/v1/tokens").status_code == 200


def get_token_status(token: str) -> int:
    return Client().get("/api/v1/tokens", headers={"Authorization": f"Bearer {token}"}).status_code
