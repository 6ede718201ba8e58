"""Everything that is wrong with a broker's permissions, found quickly: 100,000 rows have few different expressions.

`findings` judges one row of each kind; the others have the same finding under their own user's name.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine
from brokers.rabbitmq.permissions.findings import AccessFinding, FindingSeverity, findings
from brokers.rabbitmq.permissions.model import Access, Exchange, PermissionRow
from dashboard.queries.access.expression_matches import is_simple
from dashboard.queries.access.index import Index
from dashboard.queries.access.levels import PERMISSIONS

_WORST: Final = list(FindingSeverity)
# An expression that means what it says: bound to the start, with no end that binds one alternative alone.
_SOUND: Final = re.compile(r"\^(?:[^$|*]|(?<=\.)\*)*(?:\$$)?")


def all_findings(index: Index) -> list[AccessFinding]:
    """Return the findings of a whole broker, worst first."""
    unsorted = [*_of_users(index.access)]
    for vhost, rows in index.by_vhost.items():
        unsorted += _of_vhost(index, vhost, rows)
    return sorted(unsorted, key=_worst_first)


def _worst_first(finding: AccessFinding) -> tuple[int, str, str, str, str]:
    return -_WORST.index(finding.severity), finding.code, finding.user, finding.vhost, finding.permission


def _of_users(access: Access) -> list[AccessFinding]:
    """Judge users and topic permissions. Of rows it counts only where they are, and whether they open everything."""
    rows: dict[tuple[str, str], PermissionRow] = {}
    monitoring = {name for name, user in access.users.items() if "monitoring" in user.tag_list}
    reaching: set[str] = set()
    for key, row in access.rows.items():
        if row.configure in EVERY_NAME and row.write in EVERY_NAME and row.read in EVERY_NAME:
            rows[key] = row
        elif row.user in monitoring or row.user not in reaching:
            rows[key] = PermissionRow(row.user, row.vhost, "", "", "")
        reaching.add(row.user)
    return findings(replace(access, rows=rows, exchanges={}, queues={}))


def _of_vhost(index: Index, vhost: str, rows: Mapping[str, PermissionRow]) -> Iterator[AccessFinding]:
    """Judge one row for each permission and expression of a vhost, and say the same of all that have it."""
    alike: dict[tuple[str, str], list[str]] = {}
    for user, row in rows.items():
        for permission in PERMISSIONS:
            text = getattr(row, permission)
            if text and text not in EVERY_NAME:
                alike.setdefault((permission, text), []).append(user)
    for (permission, text), users in alike.items():
        if is_simple(text) and _SOUND.fullmatch(text):
            continue
        row = PermissionRow(users[0], vhost, **{name: text if name == permission else "" for name in PERMISSIONS})
        for finding in findings(_alone(index, row, text)):
            yield finding
            says = finding.says.removeprefix(users[0])
            yield from (replace(finding, user=user, says=f"{user}{says}") for user in users[1:])


def _alone(index: Index, row: PermissionRow, text: str) -> Access:
    """Return permissions of a single row. Engines take a simple expression alike: there only what it opens counts."""
    engine, queues, exchanges = index.access.engine, index.queues[row.vhost], index.exchanges[row.vhost]
    simple = is_simple(text)
    names, others = queues.matching(text, engine), exchanges.matching(text, engine)
    if not simple:
        # Where matching takes too long, only the expression itself is judged.
        slow = text in queues.given_up or text in exchanges.given_up
        names, others = ((), ()) if slow else (queues.all, exchanges.all)
    return Access(
        rabbitmq=index.access.rabbitmq,
        engine=Engine(old=False, bounded=engine.bounded) if simple else engine,
        users={},
        vhosts=frozenset({row.vhost}),
        rows={(row.user, row.vhost): row},
        topics={},
        exchanges={(row.vhost, name): Exchange(name, row.vhost) for name in others},
        queues={row.vhost: tuple(names)},
    )
