"""Exports the tables of the Access pages as CSV.

Each row includes the broker, its RabbitMQ version and the time at which the permissions were read.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final

from brokers.access.live import LiveClient
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.model import PermissionRow, TopicRow
from brokers.rabbitmq.permissions.question import Question
from dashboard.access.queries.findings import WHY
from dashboard.access.queries.markup import strip_markup, unescape_quoted_text
from dashboard.access.queries.permission_check import CheckOutcome, PermissionCheckResult, get_form_values
from dashboard.access.queries.queue_or_exchange import WARREN_ACTIONS, ObjectAccess, OperationAccess
from dashboard.access.queries.through_warren import AllowedPrincipal, WarrenAccess
from dashboard.access.queries.user_in_vhost import PermittedObjects
from dashboard.access.queries.visible_permissions import VisibleAccess
from dashboard.core.csv_format import escape_spreadsheet_formula, format_csv_line, format_iso_timestamp

Table = tuple[Sequence[str], Iterable[Sequence[str]]]
_CAN_GRANT: Final = ("can_grant", "This administrator can grant itself the permission.")
_MARKS: Final = {CheckOutcome.UNDECIDABLE: "open", CheckOutcome.EXTERNAL: "open"}


def generate_access_csv(visible: VisibleAccess, table: Table) -> Iterator[str]:
    """Cells that a spreadsheet would run as a formula are prefixed with an apostrophe."""
    headings, rows = table
    origin = (
        format_iso_timestamp(visible.at_ms),
        escape_spreadsheet_formula(visible.broker.name),
        visible.index.access.rabbitmq,
    )
    yield format_csv_line(["read_at", "broker", "rabbitmq", *headings])
    for row in rows:
        yield format_csv_line([*origin, *map(escape_spreadsheet_formula, row)])


def build_permissions_table(
    visible: VisibleAccess,
    rows: Iterable[PermissionRow],
    topics: Iterable[TopicRow] = (),
    clients: Iterable[LiveClient] = (),
    note: str = "",
) -> Table:
    """Return a table of vhost permissions, topic permissions, and the connected users that they don't explain."""
    users = visible.index.access.users

    def identify(row: PermissionRow | TopicRow | LiveClient) -> tuple[str, str, str]:
        return row.user, " ".join(users[row.user].tag_list) if row.user in users else "", row.vhost

    def generate_rows() -> Iterator[Sequence[str]]:
        unlisted = {(client.user, client.vhost): client for client in clients}
        for row in rows:
            client = unlisted.pop((row.user, row.vhost), None)
            yield *identify(row), "", row.configure, row.write, row.read, "permission", client.summary if client else ""
        for topic in topics:
            yield *identify(topic), topic.exchange, "", topic.write, topic.read, "permission", ""
        for client in unlisted.values():
            yield *identify(client), "", *["unknown"] * 3, "connection", client.summary
        if note:
            yield *[""] * 7, "note", note

    return ("user", "tags", "vhost", "topic_exchange", "configure", "write", "read", "type", "note"), generate_rows()


def build_object_access_table(
    vhost: str, kind: str, name: str, who: ObjectAccess, warren: WarrenAccess, note: str
) -> Table:
    """Return a table of each user's access to a queue or exchange, with the reasons. A `note` gets its own row."""
    names = [heading.lower().replace(" ", "_") for heading in who.headings]
    headings = [heading for name in names for heading in (name, f"{name}_why")]
    rows = [
        [person.user.name, *(text for answer in person.may for text in _build_user_cells(answer)), "rabbitmq_user"]
        for person in who.people
    ]
    rows += [[one.name, *_CAN_GRANT * len(names), "rabbitmq_user"] for one in who.administrators]
    rows += [
        [one.name, *(text for labels in WARREN_ACTIONS[kind] for text in _build_cells(one, labels)), one.kind]
        for one in warren.principals or ()
    ]
    if warren.principals is None:
        rows.append(["", *["open", warren.note] * len(names), "note"])
    if note:
        rows.append(["", *["open", note] * len(names), "note"])
    return ("vhost", kind, "user", *headings, "type"), ([vhost, name, *row] for row in rows)


def _build_user_cells(answer: OperationAccess) -> tuple[str, str]:
    # A filter for "yes" must find a revoked user that is still consuming.
    return "yes" if answer.mark == "live" else answer.mark, answer.plain_why


def _build_cells(principal: AllowedPrincipal, labels: Collection[str]) -> tuple[str, str]:
    allowed = [label for label in labels if label in principal.can]
    if not allowed:
        return "no", ""
    mark = "yes" if len(allowed) == len(labels) else "some"
    return mark if principal.is_certain else "open", f"Can {' and '.join(allowed)} through Warren. {principal.why}"


def build_answer_table(answer: PermissionCheckResult, question: Question) -> Table:
    """Return the result of a permission check. Each row repeats the question."""
    rows: list[Sequence[str]] = []
    if answer.verdict is not None:
        why = " ".join(strip_markup(reason.detail) for reason in answer.steps)
        mark = "yes" if answer.is_live_certain else _MARKS.get(answer.verdict, answer.verdict.value)
        if mark == "no" and (answer.live or answer.unchecked):
            mark = "open"
        rows.append((question.user, mark, f"{why} {strip_markup(answer.live or '')}".strip(), "rabbitmq_user"))
    people = answer.people or ()
    rows += [(one.user.name, "yes" if one.sure else "open", strip_markup(one.why), "rabbitmq_user") for one in people]
    rows += [(one.name, *_CAN_GRANT, "rabbitmq_user") for one in answer.administrators]
    warren = answer.warren or WarrenAccess((), "")
    rows += [(one.name, "yes" if one.is_certain else "open", one.why, one.kind) for one in warren.principals or ()]
    absent = f"There is no {strip_markup(answer.absent)} yet." if answer.absent else ""
    rows += [("", "", note, "note") for note in (absent, answer.unchecked, warren.note, answer.note) if note]
    asked = {"vhost": question.vhost, "operation": question.operation, **get_form_values(question)}
    return (*asked, "user", "may", "why", "type"), ((*asked.values(), *row) for row in rows)


def build_permitted_objects_table(objects: PermittedObjects) -> Table:
    rows = (
        [
            objects.row.user,
            objects.row.vhost,
            entry.kind,
            entry.name,
            " ".join(entry.permissions),
            entry.allowed_operations,
        ]
        for entry in objects.permitted
    )
    return ("user", "vhost", "kind", "name", "permissions", "may"), rows


def build_findings_table(findings: Iterable[AccessFinding]) -> Table:
    fields = ("code", "user", "vhost", "permission", "expression", "fix")
    get_fields = attrgetter("severity.value", *fields)
    rows = ((*get_fields(one), unescape_quoted_text(one.says), WHY.get(one.code, "")) for one in findings)
    return ("severity", *fields, "finding", "why"), rows
