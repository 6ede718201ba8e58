"""The pages of permissions as tables, each line with the moment, the broker and its version."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.model import PermissionRow, TopicRow
from dashboard.charts.table import csv_line, iso, safe
from dashboard.queries.access.findings import WHY
from dashboard.queries.access.queue_or_exchange import ObjectAccess
from dashboard.queries.access.user_in_vhost import PermittedObjects
from dashboard.queries.access.visible_permissions import VisibleAccess

Table = tuple[Sequence[str], Iterable[Sequence[str]]]


def lines(visible: VisibleAccess, table: Table) -> Iterator[str]:
    """Return the lines of a file. What a spreadsheet would take for a formula begins with an apostrophe."""
    headings, rows = table
    origin = (iso(visible.at_ms), safe(visible.broker.name), visible.index.access.rabbitmq)
    yield csv_line(["read_at", "broker", "rabbitmq", *headings])
    for row in rows:
        yield csv_line([*origin, *map(safe, row)])


def permissions(visible: VisibleAccess, rows: Iterable[PermissionRow], topics: Iterable[TopicRow] = ()) -> Table:
    """Return rows of permissions, then topic permissions, which have an exchange."""
    users = visible.index.access.users

    def tags(name: str) -> str:
        return " ".join(users[name].tag_list) if name in users else ""

    def all_rows() -> Iterator[Sequence[str]]:
        for row in rows:
            yield row.user, tags(row.user), row.vhost, "", row.configure, row.write, row.read
        for topic in topics:
            yield topic.user, tags(topic.user), topic.vhost, topic.exchange, "", topic.write, topic.read

    return ("user", "tags", "vhost", "topic_exchange", "configure", "write", "read"), all_rows()


def of_object(vhost: str, kind: str, name: str, who: ObjectAccess) -> Table:
    """Return who may do what to a queue or an exchange, and why."""
    names = [heading.lower().replace(" ", "_") for heading in who.headings]
    headings = [heading for name in names for heading in (name, f"{name}_why")]
    rows = (
        [vhost, name, person.user.name, *(text for answer in person.may for text in (answer.mark, answer.why))]
        for person in who.people
    )
    return ("vhost", kind, "user", *headings), rows


def of_permitted(objects: PermittedObjects) -> Table:
    """Return the queues and exchanges that a user has permissions on in a vhost."""
    rows = (
        [objects.row.user, objects.row.vhost, entry.kind, entry.name, " ".join(entry.permissions), entry.may]
        for entry in objects.permitted
    )
    return ("user", "vhost", "kind", "name", "permissions", "may"), rows


def of_findings(findings: Iterable[AccessFinding]) -> Table:
    """Return findings, each with why it matters and the expression to have instead."""
    fields = ("code", "user", "vhost", "permission", "expression", "fix")
    rows = (
        (finding.severity.value, *(getattr(finding, name) for name in fields), finding.says, WHY.get(finding.code, ""))
        for finding in findings
    )
    return ("severity", *fields, "finding", "why"), rows
