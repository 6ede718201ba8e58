"""Rows of permissions with what each expression opens today: of a user by vhost, and of a vhost by user."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from django.utils.html import format_html
from django.utils.safestring import SafeString

from brokers.rabbitmq.permissions.expression import find
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow, TopicRow, User
from dashboard.queries.access.index import Index, natural
from dashboard.queries.access.levels import PERMISSIONS, WORDS, Level, built_in_opened, level
from dashboard.queries.access.words import code


@dataclass(frozen=True, slots=True)
class UserLine:
    """One user's permissions in one vhost: each expression, drawn with what it opens today."""

    user: User
    vhost: str
    expressions: Sequence[SafeString]


@dataclass(frozen=True, slots=True)
class Reach:
    """Rows of permissions, and the topic permissions beside them."""

    lines: Sequence[UserLine]
    topics: Sequence[TopicRow]


# So many exchanges are counted, and fewer are named.
_FEW: Final = 3
_NOTHING: Final = format_html('<span class="t3">{}</span>', "nothing")


def of_user(index: Index, name: str, user_url: str) -> Reach:
    """Return what a user may do, vhost by vhost. `user_url` is the page of users, without its query."""
    rows = index.by_user.get(name, {})
    vhosts = sorted(rows, key=natural)
    lines = [_line(index, rows[vhost], user_url) for vhost in vhosts]
    return Reach(lines, [row for vhost in vhosts for row in index.access.topics.get((name, vhost), ())])


def of_vhost(index: Index, vhost: str, user_url: str) -> Reach:
    """Return who reaches a vhost, and how."""
    rows = index.by_vhost.get(vhost, {})
    users = sorted(rows, key=natural)
    lines = [_line(index, rows[user], user_url) for user in users]
    return Reach(lines, [row for user in users for row in index.access.topics.get((user, vhost), ())])


def _line(index: Index, row: PermissionRow, user_url: str) -> UserLine:
    address = f"{user_url}?{urlencode({'name': row.user, 'vhost': row.vhost})}"
    expressions = []
    for permission in PERMISSIONS:
        text = getattr(row, permission)
        how = level(text, index.access.engine)
        opens = ", ".join(_opens(index, row.vhost, permission, text, how)) or "nothing declared yet"
        expressions.append(_drawn(text, opens, "" if how in {Level.NONE, Level.UNKNOWN} else address))
    return UserLine(index.access.users.get(row.user) or User(row.user), row.vhost, expressions)


def _drawn(text: str, opens: str, address: str) -> SafeString:
    if not text:
        return _NOTHING
    if address:
        return format_html('{}<a class="sub sub--wrap" href="{}">{}</a>', code(text), address, opens)
    return format_html('{}<span class="sub sub--wrap">{}</span>', code(text), opens)


def _opens(index: Index, vhost: str, permission: str, text: str, how: Level) -> Iterator[str]:
    if how in {Level.NONE, Level.UNKNOWN}:
        yield WORDS[how]
        return
    engine = index.access.engine
    for names, what in ((index.queues[vhost], "queue"), (index.exchanges[vhost], "exchange")):
        count, total = names.count(text, engine), len(names.all)
        if total:
            least = "at least " if text in names.given_up else ""
            yield f"{least}{count:,} of {total:,} {what}{'' if total == 1 else 's'}"
    if how is Level.SOME and (built_in := built_in_opened(text, engine)):
        yield ", ".join(built_in) if len(built_in) < _FEW else f"{len(built_in)} amq.* exchanges"
    if permission == "write" and find(text, DEFAULT_EXCHANGE, engine).matches:
        yield "default exchange"
