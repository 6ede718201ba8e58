"""Finds the users who are allowed to perform an operation."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

import msgspec
from django.utils.safestring import SafeString

from brokers.access.analysis.index import PermissionIndex, natural_sort_key
from brokers.access.live import LiveAccess
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.model import PermissionRow, User
from brokers.rabbitmq.permissions.question import Question
from dashboard.access.queries.markup import render_quoted_text_as_code
from dashboard.access.queries.routing_keys import check_routing_key_restriction


@dataclass(frozen=True, slots=True)
class AllowedUser:
    """`sure` is false if the broker may still refuse. `is_live` is true if only an open connection has the access."""

    user: User
    why: SafeString
    sure: bool
    is_live: bool = False


def list_allowed_users(index: PermissionIndex, live: LiveAccess, question: Question) -> tuple[AllowedUser, ...]:
    """Return every user who may perform the operation in `question`, or still can on an open connection."""
    access, allowed = index.access, []
    for name in sorted(
        {*index.by_vhost.get(question.vhost, {}), *live.list_users(question.vhost)}, key=natural_sort_key
    ):
        for_user = msgspec.structs.replace(question, user=name)
        answer = check_routing_key_restriction(index, for_user) or decide_access(access, for_user)
        connected = live.decide(for_user) if answer.allowed is False else None
        answer = connected or answer
        if answer.allowed is not False:
            user, why = access.users.get(name) or User(name), render_quoted_text_as_code(" ".join(answer.why))
            allowed.append(AllowedUser(user, why, sure=answer.allowed is True, is_live=connected is not None))
    return tuple(sorted(allowed, key=lambda one: not one.sure))


def describe_unlisted_connections(
    index: PermissionIndex, live: LiveAccess, vhost: str, allowed: Iterable[AllowedUser]
) -> str:
    """Return why users other than `allowed` may have access on their open connections, or ""."""
    return live.describe_gaps(vhost, index.by_vhost.get(vhost, {}).keys() - {one.user.name for one in allowed})


def list_admins_who_can_self_grant(index: PermissionIndex, question: Question) -> tuple[User, ...]:
    """Return the administrators who lack permission for an operation but could grant it to themselves."""
    access = index.access
    able = []
    for name in sorted(access.users, key=natural_sort_key):
        for_user = msgspec.structs.replace(question, user=name)
        if "administrator" not in access.users[name].tag_list or decide_access(access, for_user).allowed is not False:
            continue
        everything = PermissionRow(name, question.vhost, ".*", ".*", ".*")
        if decide_access(replace(access, rows={(name, question.vhost): everything}, topics={}), for_user).allowed:
            able.append(access.users[name])
    return tuple(able)


def find_vhosts_containing_named_objects(index: PermissionIndex, fields: Mapping[str, str]) -> list[str]:
    access = index.access
    exchanges = [fields[name] for name in ("exchange", "source", "destination") if fields.get(name)]
    queue = fields.get("queue", "")
    if not queue and not exchanges:
        return []
    return [
        vhost
        for vhost in index.by_vhost
        if (not queue or queue in access.queues.get(vhost, ()))
        and all(access.get_exchange(vhost, name) is not None for name in exchanges)
    ]
