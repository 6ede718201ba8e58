"""Builds the paginated Users and Vhosts lists of the Access page."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from heapq import nsmallest
from typing import Final

from django.core.paginator import Page, Paginator

from brokers.access.analysis.fixes import get_finding_vhosts
from brokers.access.analysis.index import PermissionIndex, natural_sort_key
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.model import User

_PER_PAGE: Final = 50
_NAMED: Final = 3


@dataclass(frozen=True, slots=True)
class TruncatedNameList:
    """The first few names in a list. `more` is the number of remaining names."""

    names: Sequence[str]
    more: int


@dataclass(frozen=True, slots=True)
class UserRow:
    """A row in the list of RabbitMQ users. `findings` is None while security findings are being computed."""

    user: User
    vhosts: TruncatedNameList
    findings: int | None


@dataclass(frozen=True, slots=True)
class VhostRow:
    """A row in the list of vhosts. `findings` is None while security findings are being computed."""

    name: str
    users: TruncatedNameList
    findings: int | None


@dataclass(frozen=True, slots=True)
class UserOrVhostListPage[Row]:
    page: Page[str]
    rows: Sequence[Row]


def list_users(
    index: PermissionIndex, params: Mapping[str, str], findings: Sequence[AccessFinding] | None
) -> UserOrVhostListPage[UserRow]:
    """Return one page of the users that match the search text, and have permissions in the selected vhost."""
    vhost = params.get("vhost", "")
    page = _filter_and_paginate(
        (name for name, rows in index.permissions_by_user.items() if not vhost or vhost in rows), params
    )
    counts = Counter(finding.user for finding in findings or ())
    rows = [
        UserRow(
            index.access.users.get(name) or User(name),
            _truncate_name_list(index.permissions_by_user[name]),
            None if findings is None else counts[name],
        )
        for name in page
    ]
    return UserOrVhostListPage(page, rows)


def list_vhosts(
    index: PermissionIndex, params: Mapping[str, str], findings: Sequence[AccessFinding] | None
) -> UserOrVhostListPage[VhostRow]:
    page = _filter_and_paginate(index.by_vhost, params)
    counts = Counter(vhost for finding in findings or () for vhost in get_finding_vhosts(finding))
    rows = [
        VhostRow(name, _truncate_name_list(index.by_vhost[name]), None if findings is None else counts[name])
        for name in page
    ]
    return UserOrVhostListPage(page, rows)


def _filter_and_paginate(names: Iterable[str], params: Mapping[str, str]) -> Page[str]:
    search = params.get("q", "").casefold()
    return Paginator([name for name in names if search in name.casefold()], _PER_PAGE).get_page(params.get("page"))


def _truncate_name_list(names: Collection[str]) -> TruncatedNameList:
    return TruncatedNameList(nsmallest(_NAMED, names, key=natural_sort_key), max(0, len(names) - _NAMED))
