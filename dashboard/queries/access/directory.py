"""The rows of the Users and Vhosts tabs. Only the requested page is built."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from heapq import nsmallest
from typing import Final, Generic, TypeVar

from django.core.paginator import Page, Paginator

from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.model import User
from dashboard.queries.access.findings import vhosts_of
from dashboard.queries.access.index import Index, natural

_PER_PAGE: Final = 50
_NAMED: Final = 3
_Row = TypeVar("_Row")


@dataclass(frozen=True, slots=True)
class FirstNames:
    """The first few names of a collection, and how many `more` it has."""

    names: Sequence[str]
    more: int


@dataclass(frozen=True, slots=True)
class UserRow:
    """A RabbitMQ user. `findings` is None until the findings are computed."""

    user: User
    vhosts: FirstNames
    findings: int | None


@dataclass(frozen=True, slots=True)
class VhostRow:
    """A vhost. `findings` is None until the findings are computed."""

    name: str
    users: FirstNames
    findings: int | None


@dataclass(frozen=True, slots=True)
class Directory(Generic[_Row]):
    """One page of names, and their rows."""

    page: Page[str]
    rows: Sequence[_Row]


def list_users(index: Index, params: Mapping[str, str], findings: Sequence[AccessFinding] | None) -> Directory[UserRow]:
    """Return the users that match `q` and, if `vhost` is set, have permissions in that vhost."""
    vhost = params.get("vhost", "")
    page = _page((name for name, rows in index.by_user.items() if not vhost or vhost in rows), params)
    counts = Counter(finding.user for finding in findings or ())
    rows = [
        UserRow(
            index.access.users.get(name) or User(name),
            _first(index.by_user[name]),
            None if findings is None else counts[name],
        )
        for name in page
    ]
    return Directory(page, rows)


def list_vhosts(
    index: Index, params: Mapping[str, str], findings: Sequence[AccessFinding] | None
) -> Directory[VhostRow]:
    """Return the vhosts that match `q`."""
    page = _page(index.by_vhost, params)
    counts = Counter(vhost for finding in findings or () for vhost in vhosts_of(finding))
    rows = [VhostRow(name, _first(index.by_vhost[name]), None if findings is None else counts[name]) for name in page]
    return Directory(page, rows)


def _page(names: Iterable[str], params: Mapping[str, str]) -> Page[str]:
    search = params.get("q", "").casefold()
    return Paginator([name for name in names if search in name.casefold()], _PER_PAGE).get_page(params.get("page"))


def _first(names: Collection[str]) -> FirstNames:
    return FirstNames(nsmallest(_NAMED, names, key=natural), max(0, len(names) - _NAMED))
