"""Findings for display: grouped by expression, each with an explanation and a link to its fix."""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from django.utils.safestring import SafeString

from brokers.access.accepted_risks import KEY, AcceptedRisk
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.registry.models import Broker
from dashboard.queries.access.index import Index
from dashboard.queries.access.levels import PERMISSIONS
from dashboard.queries.access.words import with_code

WHY: Final[Mapping[str, str]] = {
    "administrators": "Administrators can read and delete everything. Remove the tag from users who rarely need it.",
    "everything": (
        "Anyone with this user's password can read and delete every queue there. Allow only the names that the "
        "user needs."
    ),
    "glob": "Permissions are regular expressions, so “*” repeats the previous character and is not a wildcard.",
    "guest": "RabbitMQ lets guest sign in from localhost only, unless loopback_users was changed.",
    "half_anchored": (
        "Without parentheses, “^” applies only to the first alternative and “$” only to the last, so the expression "
        "can match more names than intended."
    ),
    "invalid": "RabbitMQ denies access without an explanation. The application only gets ACCESS_REFUSED.",
    "no_access": "Delete the user if it is no longer needed. A leaked password for an unused account is easy to miss.",
    "topic_slash": "This expression never matches an MQTT topic.",
    "unanchored": (
        "The permission applies to every queue and exchange whose name matches the expression. Read permission "
        "includes purging."
    ),
    "upgrade": "An application may lose or gain access. Use [A-Za-z0-9_] instead of classes such as \\w.",
    "watcher": "RabbitMQ hides a vhost's queues from users without permissions there, so they are not monitored.",
}
TITLES: Final[Mapping[str, str]] = {
    "administrators": "Many administrators",
    "everything": "Full permissions",
    "glob": "Wildcards",
    "guest": "Default user",
    "half_anchored": "Partly anchored",
    "invalid": "Invalid expressions",
    "no_access": "Unused users",
    "topic_slash": "Slashes in topics",
    "unanchored": "Not anchored",
    "upgrade": "Upgrade risks",
    "watcher": "Monitoring gaps",
}
GROUPS_A_PAGE: Final = 50
ROWS_SHOWN: Final = 20
_Key = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FindingRow:
    """One finding. `edit` is the query string of the form that fixes it, empty if no single edit does."""

    finding: AccessFinding
    says: SafeString
    edit: str

    @property
    def deletes(self) -> bool:
        """The fix deletes the user."""
        return self.edit.startswith("operation=delete_user")

    @property
    def key(self) -> str:
        """The finding as a query string."""
        return urlencode(dict(zip(KEY, key_of(self.finding), strict=True)))


@dataclass(frozen=True, slots=True)
class FindingGroup:
    """Findings with the same problem in the same expression. `more` counts those that are not listed."""

    first: FindingRow
    others: Sequence[FindingRow]
    more: int
    why: str

    @property
    def count(self) -> int:
        """How many findings there are in it."""
        return 1 + len(self.others) + self.more


@dataclass(frozen=True, slots=True)
class FindingKind:
    """A kind of finding to filter by."""

    code: str
    title: str
    count: int


@dataclass(frozen=True, slots=True)
class AcceptedRow:
    """An accepted risk with the name of its kind."""

    risk: AcceptedRisk
    title: str


@dataclass(frozen=True, slots=True)
class Findings:
    """What a page shows of findings: `total` open ones, and the risks that were accepted."""

    groups: Sequence[FindingGroup]
    kinds: Sequence[FindingKind]
    total: int
    accepted: Sequence[AcceptedRow]
    # Numbers of the neighbouring pages, 0 where there is none.
    before: int = 0
    after: int = 0


def key_of(finding: AccessFinding | AcceptedRisk) -> _Key:
    """Return the values that identify a finding."""
    return tuple(getattr(finding, name) for name in KEY)


def open_findings(
    broker: Broker, findings: Iterable[AccessFinding], now: dt.datetime
) -> tuple[list[AccessFinding], list[AcceptedRisk]]:
    """Split findings into open ones and accepted risks."""
    accepted = {key_of(risk): risk for risk in AcceptedRisk.objects.filter(broker=broker, until__gt=now)}
    if not accepted:
        return list(findings), []
    still, risks = [], []
    for finding in findings:
        risk = accepted.get(key_of(finding))
        if risk is None:
            still.append(finding)
        else:
            risks.append(risk)
    return still, risks


def vhosts_of(finding: AccessFinding) -> Sequence[str]:
    """Return the vhosts that a finding concerns; none for a finding about a user alone."""
    if finding.code in {"everything", "watcher"}:
        return finding.names
    return (finding.vhost,) if finding.vhost else ()


def in_vhost(findings: Sequence[AccessFinding], vhost: str) -> Sequence[AccessFinding]:
    """Return the findings that concern a vhost, or all of them if `vhost` is empty."""
    return [finding for finding in findings if vhost in vhosts_of(finding)] if vhost else findings


def alike_of(finding: AccessFinding, findings: Iterable[AccessFinding]) -> list[AccessFinding]:
    """Return all findings with the same problem and expression, including `finding`."""
    if not finding.expression:
        return [finding]
    return [other for other in findings if _alike(other) == _alike(finding)]


def _alike(finding: AccessFinding) -> tuple[str, ...]:
    if finding.expression:
        return finding.code, finding.permission, finding.expression
    return finding.code, finding.user


def findings_page(
    index: Index, findings: Sequence[AccessFinding], accepted: Sequence[AcceptedRisk], params: Mapping[str, str]
) -> Findings:
    """Return one `page` of findings, filtered by `kind`, `user` and `vhost`."""
    counts = Counter(finding.code for finding in findings)
    alike: dict[tuple[str, ...], list[AccessFinding]] = {}
    for finding in matching(findings, params):
        alike.setdefault(_alike(finding), []).append(finding)
    text = params.get("page", "")
    page = max(1, int(text)) if text.isascii() and text.isdigit() and len(text) < 7 else 1
    part = list(alike.values())[(page - 1) * GROUPS_A_PAGE : page * GROUPS_A_PAGE]
    more = len(alike) > page * GROUPS_A_PAGE
    kinds = [FindingKind(code, TITLES.get(code, code), count) for code, count in counts.items()]
    return Findings(
        [_group(index, group) for group in part],
        kinds,
        len(findings),
        [AcceptedRow(risk, TITLES.get(risk.code, risk.code)) for risk in accepted],
        before=page - 1,
        after=page + 1 if more else 0,
    )


def matching(findings: Iterable[AccessFinding], params: Mapping[str, str]) -> list[AccessFinding]:
    """Filter findings by `kind`, `user` and `vhost`."""
    filters = [(field, params[name]) for name, field in _FILTERS if params.get(name)]
    return [finding for finding in findings if all(getattr(finding, field) == value for field, value in filters)]


_FILTERS: Final = (("kind", "code"), ("user", "user"), ("vhost", "vhost"))


def _group(index: Index, alike: Sequence[AccessFinding]) -> FindingGroup:
    first, *others = (
        FindingRow(finding, with_code(finding.says), _edit(index, finding)) for finding in alike[:ROWS_SHOWN]
    )
    return FindingGroup(first, others, max(0, len(alike) - ROWS_SHOWN), WHY.get(alike[0].code, ""))


def _edit(index: Index, finding: AccessFinding) -> str:
    """Return the query string that prefills the edit form with a finding's fix."""
    access, row = index.access, index.access.rows.get((finding.user, finding.vhost))
    place = {"user": finding.user, "vhost": finding.vhost}
    if finding.code != "topic_slash" and finding.permission in PERMISSIONS and row is not None:
        now = {name: getattr(row, name) for name in PERMISSIONS}
        now |= {finding.permission: finding.fix} if finding.fix else {}
        return urlencode({"operation": "set_permissions", **place, **now})
    match finding.code:
        case "topic_slash":
            rows = access.topics.get((finding.user, finding.vhost), ())
            topic = next((row for row in rows if getattr(row, finding.permission) == finding.expression), None)
            if topic is None:
                return ""
            now = {"exchange": topic.exchange, "write": topic.write, "read": topic.read}
            return urlencode({"operation": "set_topic_permissions", **place, **now, finding.permission: finding.fix})
        case "watcher":
            missing = "\n".join(sorted(access.vhosts - set(index.by_user.get(finding.user, ()))))
            empty = dict.fromkeys(PERMISSIONS, "")
            return urlencode({"operation": "set_permissions", "user": finding.user, "vhosts": missing, **empty})
        case "no_access" | "guest":
            return urlencode({"operation": "delete_user", "user": finding.user})
    return ""
