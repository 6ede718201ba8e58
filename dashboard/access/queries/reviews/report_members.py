"""Lists the members, service accounts and tokens that have access to a review's vhosts through Warren.

Operators can export a report but can't list members. A closed review therefore stores this list as a separate document,
and its report contains the document's SHA-256.
"""

import secrets
from typing import Final

import msgspec

from brokers.access.analysis.levels import MatchLevel, classify_permission_regex
from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.reviews.models import Review
from brokers.rabbitmq.permissions.expression import Engine
from dashboard.access.queries.through_warren import (
    EDIT_PERMISSIONS,
    MEMBERS_HIDDEN,
    Action,
    WarrenAccess,
    build_warren_access,
    find_management_user,
)
from dashboard.accounts.principals import load_principals
from dashboard.accounts.rights import Rights

NOT_RECORDED: Final = "This review didn’t record Warren’s members, service accounts and API tokens."
# The label, the operation, and the permission that the management user needs.
_ACTIONS: Final = (
    ("read", "basic.consume", "read"),
    ("purge", "queue.purge", "read"),
    ("publish", "basic.publish", "write"),
    ("delete", "queue.delete", "configure"),
)


def read_review_members(rights: Rights, review: Review) -> WarrenAccess:
    """Return who has access through Warren now, or who had access when the review was closed."""
    if review.is_closed and not review.members:
        return WarrenAccess(None, NOT_RECORDED)
    if not rights.is_global_admin:
        return WarrenAccess(None, MEMBERS_HIDDEN)
    return msgspec.json.decode(review.members, type=WarrenAccess) if review.is_closed else _list_members(review)


def encode_current_members(review: Review) -> str:
    """Return the list as JSON. The salt keeps readers of the checksum from confirming a guessed list."""
    return msgspec.json.encode({**msgspec.to_builtins(_list_members(review)), "salt": secrets.token_hex(16)}).decode()


def _list_members(review: Review) -> WarrenAccess:
    broker = review.broker
    user = broker.acting_username or broker.username
    vhosts = [review.vhost] if review.vhost else list(review.entries.values_list("vhost", flat=True).distinct())
    granted = {entry.vhost: entry.effective_permissions for entry in review.entries.filter(user=user)}
    internal = [user] if granted or (user and not list_external_auth_backends(broker.pk)) else []
    actions, is_limited = [], False
    for label, operation, permission in _ACTIONS:
        if find_management_user(broker, internal, operation) is None:
            actions.append(Action(label, operation, vhosts, is_certain=False))
            continue
        levels = {vhost: classify_permission_regex(row[permission], Engine()) for vhost, row in granted.items() if row}
        actions.append(Action(label, operation, [vhost for vhost in levels if levels[vhost] is not MatchLevel.NONE]))
        is_limited |= any(levels.get(vhost) is not MatchLevel.ALL for vhost in vhosts)
    actions.append(Action("change permissions", EDIT_PERMISSIONS, vhosts))
    access = build_warren_access(broker, actions, load_principals(broker.pk))
    limit = " Members can use only the queues and exchanges that this user can." if is_limited else ""
    return WarrenAccess(access.principals, access.note + limit)
