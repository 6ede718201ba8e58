"""The permission matrix of users by vhosts. Rows and columns are both paginated, so large brokers render quickly."""

import time
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import lru_cache
from typing import Final
from urllib.parse import urlencode

from django.urls import reverse
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.levels import PERMISSIONS, WORDS, classify_permission_regex
from brokers.rabbitmq.permissions.expression import Engine
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.model import PermissionRow, User
from dashboard.access.queries.markup import render_pattern
from dashboard.access.queries.user_or_vhost import render_pattern_with_counts

_OTHER_THAN_MEANT: Final = frozenset({"unanchored", "glob", "half_anchored"})
USERS_A_PAGE: Final = 50
VHOSTS_A_PAGE: Final = 30
# After this time, the remaining patterns load their match counts when they scroll into view.
_COUNTING_S: Final = 0.3


@dataclass(frozen=True, slots=True)
class AxisPagination:
    """A page of the matrix's rows or columns. `before` and `after` link to the previous and next page."""

    first: int
    last: int
    total: int
    before: str = ""
    after: str = ""


@dataclass(frozen=True, slots=True)
class MatrixRow:
    """A user's row in the permission matrix, with a cell for each vhost and the number of security findings."""

    user: User
    cells: Sequence[SafeString]
    findings: int


@dataclass(frozen=True, slots=True)
class Matrix:
    """With `only_vhost`, a row's cells are the user's three patterns in that vhost, or empty without access."""

    vhosts: Sequence[str]
    lines: Sequence[MatrixRow]
    users_part: AxisPagination
    vhosts_part: AxisPagination
    user: str = ""
    vhost: str = ""
    only_vhost: str = ""


def build_permission_matrix(
    index: PermissionIndex, params: Mapping[str, str], broker_id: int, findings: Sequence[AccessFinding]
) -> Matrix:
    user_url = reverse("pages:access_user", args=[broker_id])
    wanted_user, wanted_vhost = params.get("find_user", ""), params.get("find_vhost", "")
    users, vhosts = _filter_users_and_vhosts(index, params)
    kept = {"vhost": params.get("vhost", ""), "find_user": wanted_user, "find_vhost": wanted_vhost}
    pages = {"users": params.get("users", ""), "vhosts": params.get("vhosts", "")}
    users_part = _paginate_rows_or_columns(len(users), USERS_A_PAGE, "users", kept | pages)
    vhosts_part = _paginate_rows_or_columns(len(vhosts), VHOSTS_A_PAGE, "vhosts", kept | pages)
    page_vhosts = vhosts[max(vhosts_part.first - 1, 0) : vhosts_part.last]
    engine = index.access.engine
    of_user: dict[str, list[AccessFinding]] = {}
    for finding in findings:
        of_user.setdefault(finding.user, []).append(finding)
    only_vhost = vhosts[0] if vhosts and (params.get("vhost") or len(index.by_vhost) == 1) else ""
    deadline = time.perf_counter() + _COUNTING_S
    lines = []
    for name in users[max(users_part.first - 1, 0) : users_part.last]:
        rows = index.permissions_by_user[name]
        concerning = of_user.get(name, ())
        if only_vhost:
            cells = list(_render_patterns(index, rows[only_vhost], broker_id, deadline)) if only_vhost in rows else []
        else:
            wide = {(finding.vhost, finding.permission) for finding in concerning if finding.code in _OTHER_THAN_MEANT}
            cells = [_render_cell(rows.get(vhost), engine, user_url, wide) for vhost in page_vhosts]
        lines.append(MatrixRow(index.access.users.get(name) or User(name), cells, len(concerning)))
    return Matrix(page_vhosts, lines, users_part, vhosts_part, wanted_user, wanted_vhost, only_vhost)


def filter_permission_rows(index: PermissionIndex, params: Mapping[str, str]) -> Iterator[PermissionRow]:
    """Yield the permission rows that match the filters, across all pages, ordered by user."""
    users, vhosts = _filter_users_and_vhosts(index, params)
    for user in users:
        rows = index.permissions_by_user[user]
        yield from (rows[vhost] for vhost in vhosts if vhost in rows)


def _filter_users_and_vhosts(index: PermissionIndex, params: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """A user filter also hides the vhosts that no matching user can access, and a vhost filter does the reverse."""
    user, selected = params.get("find_user", ""), params.get("vhost", "")
    vhost = selected or params.get("find_vhost", "")
    users = _search_names(index.permissions_by_user, user)
    vhosts = [name for name in index.by_vhost if name == selected] if selected else _search_names(index.by_vhost, vhost)
    if user and not vhost:
        reached = {vhost for user in users for vhost in index.permissions_by_user[user]}
        vhosts = [vhost for vhost in vhosts if vhost in reached]
    if vhost and not user:
        reaching = {user for vhost in vhosts for user in index.by_vhost[vhost]}
        users = [user for user in users if user in reaching]
    return users, vhosts


def _search_names(names: Mapping[str, object], search: str) -> list[str]:
    search = search.casefold()
    return [name for name in names if search in name.casefold()]


def _paginate_rows_or_columns(total: int, size: int, name: str, params: Mapping[str, str]) -> AxisPagination:
    text = params[name]
    pages = max(1, -(-total // size))
    page = min(max(int(text), 1), pages) if text.isascii() and text.isdigit() and len(text) < 9 else 1

    def build_page_url(number: int) -> str:
        return "?" + urlencode({key: value for key, value in {**params, name: str(number)}.items() if value})

    return AxisPagination(
        first=min((page - 1) * size + 1, total),
        last=min(page * size, total),
        total=total,
        before=build_page_url(page - 1) if page > 1 else "",
        after=build_page_url(page + 1) if page < pages else "",
    )


def _render_patterns(
    index: PermissionIndex, row: PermissionRow, broker_id: int, deadline: float
) -> Iterator[SafeString]:
    for permission in PERMISSIONS:
        pattern = getattr(row, permission)
        if not pattern or time.perf_counter() < deadline:
            yield render_pattern_with_counts(index, row, permission, reverse("pages:access_user", args=[broker_id]))
        else:
            # Parallel requests would slow each other down and hit the time limit for matching.
            yield format_html(
                '{}<span class="sub" hx-get="{}?{}" hx-trigger="intersect once" hx-target="closest td" '
                'hx-sync="closest table:queue all">{}</span>',
                render_pattern(pattern),
                reverse("pages:access_match_counts", args=[broker_id]),
                urlencode({"user": row.user, "vhost": row.vhost, "permission": permission}),
                "Counting…",
            )


_NO_ROW: Final = format_html('<span class="t3" aria-label="{}">·</span>', "no access")


def _render_cell(row: PermissionRow | None, engine: Engine, user_url: str, wide: Set[tuple[str, str]]) -> SafeString:
    if row is None:
        return _NO_ROW
    address = f"{user_url}?{urlencode({'name': row.user, 'vhost': row.vhost})}"
    marked = tuple(name for name in PERMISSIONS if (row.vhost, name) in wide)
    return format_html(
        '<a class="perm" href="{}" {}</a>',
        address,
        _render_permission_badges(row.configure, row.write, row.read, engine, marked),
    )


@lru_cache(maxsize=20_000)
def _render_permission_badges(
    configure: str, write: str, read: str, engine: Engine, wide: tuple[str, ...]
) -> SafeString:
    """Render the configure, write and read badges, each styled by whether its regex matches all, some or no names."""
    levels = [
        (name, text, classify_permission_regex(text, engine))
        for name, text in zip(PERMISSIONS, (configure, write, read), strict=True)
    ]
    tip = "\n".join(f"{name}: {WORDS[how]}{f' {text[:300]}' if text else ''}" for name, text, how in levels)
    letters = [("wide" if name in wide else how.value, name[0].upper()) for name, _, how in levels]
    drawn = format_html_join("", '<i class="{}">{}</i>', letters)
    return format_html(
        'data-tip="{}" aria-label="CWR: {}"><span aria-hidden="true">{}</span>', tip, tip.replace("\n", ", "), drawn
    )
