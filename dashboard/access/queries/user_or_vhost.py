"""Builds the permission table for one user or one vhost, including the names that each regex matches."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from django.utils.html import format_html
from django.utils.safestring import SafeString

from brokers.access.analysis.index import PermissionIndex, natural_sort_key
from brokers.access.analysis.levels import (
    PERMISSIONS,
    WORDS,
    MatchLevel,
    classify_permission_regex,
    list_matching_built_in_exchanges,
)
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, PermissionRow, TopicRow, User
from dashboard.access.queries.markup import render_pattern


@dataclass(frozen=True, slots=True)
class UserPermissionRow:
    """One user's permissions in one vhost. Each regex and the names that it matches are rendered as HTML."""

    user: User
    vhost: str
    expressions: Sequence[SafeString]


@dataclass(frozen=True, slots=True)
class PermissionTable:
    lines: Sequence[UserPermissionRow]
    topics: Sequence[TopicRow]


# Built-in exchanges are named if there are fewer than this, and counted otherwise.
_FEW: Final = 3
_NOTHING: Final = format_html('<span class="t3">{}</span>', "nothing")


def build_user_permission_table(index: PermissionIndex, name: str, user_url: str) -> PermissionTable:
    """Return a user's permissions in each vhost. `user_url` is the user page's base URL."""
    rows = index.permissions_by_user.get(name, {})
    vhosts = sorted(rows, key=natural_sort_key)
    lines = [_build_user_permission_row(index, rows[vhost], user_url) for vhost in vhosts]
    return PermissionTable(lines, [row for vhost in vhosts for row in index.access.topics.get((name, vhost), ())])


def build_vhost_permission_table(index: PermissionIndex, vhost: str, user_url: str) -> PermissionTable:
    rows = index.by_vhost.get(vhost, {})
    users = sorted(rows, key=natural_sort_key)
    lines = [_build_user_permission_row(index, rows[user], user_url) for user in users]
    return PermissionTable(lines, [row for user in users for row in index.access.topics.get((user, vhost), ())])


def _build_user_permission_row(index: PermissionIndex, row: PermissionRow, user_url: str) -> UserPermissionRow:
    expressions = [render_pattern_with_counts(index, row, permission, user_url) for permission in PERMISSIONS]
    return UserPermissionRow(index.access.users.get(row.user) or User(row.user), row.vhost, expressions)


def render_pattern_with_counts(
    index: PermissionIndex, row: PermissionRow, permission: str, user_url: str
) -> SafeString:
    """Render one of a user's patterns, and how many queues and exchanges it matches."""
    text = getattr(row, permission)
    if not text:
        return _NOTHING
    how = classify_permission_regex(text, index.access.engine)
    counts = ", ".join(_describe_regex_matches(index, row.vhost, permission, text, how)) or "nothing declared yet"
    if how in {MatchLevel.NONE, MatchLevel.UNKNOWN}:
        return format_html('{}<span class="sub sub--wrap">{}</span>', render_pattern(text), counts)
    url = f"{user_url}?{urlencode({'name': row.user, 'vhost': row.vhost})}"
    return format_html('{}<a class="sub sub--wrap" href="{}">{}</a>', render_pattern(text), url, counts)


def _describe_regex_matches(
    index: PermissionIndex, vhost: str, permission: str, text: str, how: MatchLevel
) -> Iterator[str]:
    if how in {MatchLevel.NONE, MatchLevel.UNKNOWN}:
        yield WORDS[how]
        return
    engine = index.access.engine
    for names, what in ((index.queues[vhost], "queue"), (index.exchanges[vhost], "exchange")):
        count, total = names.count_matches(text, engine), len(names.all)
        if total:
            least = "at least " if text in names.given_up else ""
            yield f"{least}{count:,} of {format_count_with_noun(total, what)}"
    if how is MatchLevel.SOME and (built_in := list_matching_built_in_exchanges(text, engine)):
        yield ", ".join(built_in) if len(built_in) < _FEW else f"{len(built_in)} amq.* exchanges"
    if permission == "write" and match_expression(text, DEFAULT_EXCHANGE, engine).matches:
        yield "default exchange"
