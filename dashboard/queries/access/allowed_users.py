"""A question about everybody: who may do this here?"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

import msgspec
from django.utils.safestring import SafeString

from brokers.rabbitmq.permissions.decision import decide
from brokers.rabbitmq.permissions.model import PermissionRow, User
from brokers.rabbitmq.permissions.question import Question
from dashboard.queries.access.index import Index, natural
from dashboard.queries.access.routing_keys import some_keys
from dashboard.queries.access.words import with_code


@dataclass(frozen=True, slots=True)
class AllowedUser:
    """A user that may do what was asked, and why; not `sure` where only the broker could tell."""

    user: User
    why: SafeString
    sure: bool


def anyone(index: Index, question: Question) -> tuple[AllowedUser, ...]:
    """Return everybody who may do what a question without a user asks."""
    access, allowed = index.access, []
    for name in sorted(index.by_vhost.get(question.vhost, {}), key=natural):
        for_user = msgspec.structs.replace(question, user=name)
        answer = some_keys(index, for_user) or decide(access, for_user)
        if answer.allowed is not False:
            user = access.users.get(name) or User(name)
            allowed.append(AllowedUser(user, with_code(" ".join(answer.why)), sure=answer.allowed is True))
    return tuple(allowed)


def can_give_themselves(index: Index, question: Question) -> tuple[User, ...]:
    """Return the administrators who may not do what is asked, and can give themselves the permission for it."""
    access = index.access
    able = []
    for name in sorted(access.users, key=natural):
        for_user = msgspec.structs.replace(question, user=name)
        if "administrator" not in access.users[name].tag_list or decide(access, for_user).allowed is not False:
            continue
        everything = PermissionRow(name, question.vhost, ".*", ".*", ".*")
        if decide(replace(access, rows={(name, question.vhost): everything}, topics={}), for_user).allowed:
            able.append(access.users[name])
    return tuple(able)


def vhosts_with(index: Index, fields: Mapping[str, str]) -> list[str]:
    """Return the vhosts that have the queues and exchanges of a question that names no vhost."""
    access = index.access
    exchanges = [fields[name] for name in ("exchange", "source", "destination") if fields.get(name)]
    queue = fields.get("queue", "")
    if not queue and not exchanges:
        return []
    return [
        vhost
        for vhost in index.by_vhost
        if (not queue or queue in access.queues.get(vhost, ()))
        and all(access.exchange(vhost, name) is not None for name in exchanges)
    ]
