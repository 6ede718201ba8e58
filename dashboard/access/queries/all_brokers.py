"""Checks permissions across all brokers, either for one user or for one queue or exchange."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final
from urllib.parse import urlencode

import msgspec
from django.urls import reverse
from django.utils.safestring import SafeString

from brokers.access.analysis.index import natural_sort_key
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.model import PermissionRow, User
from brokers.rabbitmq.permissions.question import OPERATIONS, Question
from brokers.registry.models import Broker
from dashboard.access.queries.allowed_users import (
    find_vhosts_containing_named_objects,
    list_admins_who_can_self_grant,
    list_allowed_users,
)
from dashboard.access.queries.markup import join_html, render_quoted_text_as_code, strip_markup
from dashboard.access.queries.through_warren import KIND_LABELS, MEMBERS_HIDDEN, check_access_through_warren
from dashboard.access.queries.user_or_vhost import build_user_permission_table
from dashboard.access.queries.visible_permissions import (
    PermissionsUnavailableError,
    VisibleAccess,
    can_view_permissions,
    load_visible_permissions,
)
from dashboard.accounts.principals import Principal, load_principals
from dashboard.accounts.rights import Rights
from dashboard.core.csv_format import escape_spreadsheet_formula, format_iso_timestamp

# The maximum number of similar names and of result rows on the page. The CSV export has all rows.
_SIMILAR: Final = 12
_SHOWN: Final = 500
# The operations that can be checked on a queue or exchange.
OBJECT_OPERATIONS: Final[Mapping[str, str]] = {
    "queue.purge": "purge queue",
    "basic.consume": "consume from queue",
    "queue.delete": "delete queue",
    "basic.publish": "publish to exchange",
    "exchange.delete": "delete exchange",
}
_MAY: Final = {"yes": "Yes", "no": "No", "undecidable": "Unknown", "gives": "Can grant itself access"}


@dataclass(frozen=True, slots=True)
class AccessResultRow:
    """A user's access to one vhost, as a row in the results of a permission check.

    - `may`: whether the user may perform the operation. Empty if the check named no operation.
    - `why`: the explanation for `may`.
    - `expressions`: the user's configure, write and read regexes.
    - `kind`: whether `user` names a RabbitMQ user, or one of Warren's accounts or tokens.
    """

    broker: Broker
    vhost: str
    user: User
    may: str = ""
    why: SafeString | None = None
    expressions: Sequence[SafeString] = ()
    row: PermissionRow | None = None
    kind: str = "rabbitmq_user"

    @property
    def kind_label(self) -> str:
        """The type of Warren account or token. It is empty for a RabbitMQ user."""
        return KIND_LABELS.get(self.kind, "")

    @property
    def result_label(self) -> str:
        return _MAY.get(self.may, "")


@dataclass(frozen=True, slots=True)
class SimilarName:
    """A "Did you mean" suggestion: a similar name, and the URL that repeats the permission check with it."""

    name: str
    url: str


@dataclass(frozen=True, slots=True)
class AllBrokersAccessResult:
    """The result of a permission check on all brokers.

    - `unread`: the brokers that couldn't be checked, each with the reason.
    - `objects`: the number of vhosts in which the queue or exchange was found.
    - `note`: a warning if Warren's members are hidden from the viewer, or other users may have access.
    """

    read: tuple[VisibleAccess, ...]
    unread: tuple[tuple[Broker, str], ...]
    lines: tuple[AccessResultRow, ...] = ()
    problem: str = ""
    objects: int | None = None
    similar: tuple[SimilarName, ...] = ()
    note: str = ""

    @property
    def displayed_rows(self) -> tuple[AccessResultRow, ...]:
        return self.lines[:_SHOWN]

    @property
    def omitted_count(self) -> int:
        return max(0, len(self.lines) - _SHOWN)


def list_visible_brokers(rights: Rights) -> list[Broker]:
    return [broker for broker in Broker.objects.order_by("name") if can_view_permissions(rights, broker.pk)]


def check_access_on_all_brokers(rights: Rights, params: Mapping[str, str]) -> AllBrokersAccessResult:
    """Check on all brokers whether a user may perform an operation on a queue or exchange.

    `params` holds the form's values. If it has no operation, list all of the user's permissions instead. If it has a
    vhost, check only that vhost.
    """
    user, operation, name = (params.get(field, "").strip() for field in ("user", "operation", "name"))
    only = params.get("vhost", "")
    if operation not in OBJECT_OPERATIONS:
        operation = ""
    if not operation and not user:
        return AllBrokersAccessResult((), (), problem="Enter a user or select an operation.")
    if operation and not name:
        return AllBrokersAccessResult((), (), problem=f"Enter the name of the {_get_object_kind(operation)}.")
    read, unread = [], []
    for broker in list_visible_brokers(rights):
        try:
            read.append(load_visible_permissions(rights, broker))
        except PermissionsUnavailableError as error:
            unread.append((broker, f"{error.detail} {error.remedy}".strip()))
    if not operation:
        lines = tuple(
            line
            for visible in read
            for line in _list_user_permissions(visible, user)
            if not only or line.vhost in {"", only}
        )
        return AllBrokersAccessResult(tuple(read), tuple(unread), lines, note=_describe_caveats(read))
    places = [
        (visible, vhost)
        for visible in read
        for vhost in _find_vhosts_with_object(visible, _get_object_kind(operation), name)
    ]
    places = [(visible, vhost) for visible, vhost in places if only in {"", vhost}]
    lines = tuple(
        line
        for visible, vhost in places
        for line in _check_who_can_perform_operation(visible, vhost, user, operation, name)
    )
    if rights.is_global_admin and not user:
        principals = {pk: load_principals(pk) for pk in {visible.broker.pk for visible, _ in places}}
        lines += tuple(
            line
            for visible, vhost in places
            for line in _list_warren_rows(
                visible, _build_question("", vhost, operation, name), principals[visible.broker.pk]
            )
        )
    note = MEMBERS_HIDDEN if places and not user and not rights.is_global_admin else ""
    note = " ".join(dict.fromkeys(filter(None, (note, *_list_gaps(places, user, lines)))))
    similar = () if places else tuple(_suggest_similar_names(read, user, operation, name, only))
    return AllBrokersAccessResult(tuple(read), tuple(unread), lines, objects=len(places), similar=similar, note=note)


def generate_csv_rows(answer: AllBrokersAccessResult) -> Iterator[Sequence[str]]:
    """Each row starts with the time at which the permissions were read, the broker and its RabbitMQ version."""
    origins = {
        visible.broker.pk: (
            format_iso_timestamp(visible.at_ms),
            escape_spreadsheet_formula(visible.broker.name),
            visible.index.access.rabbitmq,
        )
        for visible in answer.read
    }
    of_everything = answer.objects is None
    headings = ("configure", "write", "read") if of_everything else ("may", "why", "type")
    yield ("read_at", "broker", "rabbitmq", "vhost", "user", "tags", *headings)
    for line in answer.lines:
        row = line.row
        rights = (row.configure, row.write, row.read) if row else (line.result_label, strip_markup(line.why or ""))
        kind = () if of_everything else (line.kind,)
        where = (line.vhost, line.user.name, " ".join(line.user.tag_list))
        yield (*origins[line.broker.pk], *map(escape_spreadsheet_formula, (*where, *rights)), *kind)
    if answer.note:
        yield (*[""] * 7, answer.note, "note")


def _find_vhosts_with_object(visible: VisibleAccess, kind: str, name: str) -> list[str]:
    defined = find_vhosts_containing_named_objects(visible.index, {kind: name})
    # The definitions omit temporary queues.
    consumed = (one.vhost for one in visible.live.clients.values() if kind == "queue" and name in one.queues)
    return list(dict.fromkeys((*defined, *consumed)))


def _describe_caveats(read: Iterable[VisibleAccess]) -> str:
    return " ".join(dict.fromkeys(f"{one.broker.name}: {one.caveat}" for one in read if one.caveat))


def _list_gaps(
    places: Iterable[tuple[VisibleAccess, str]], user: str, lines: Iterable[AccessResultRow]
) -> Iterator[str]:
    allowed = (line for line in lines if line.kind == "rabbitmq_user" and line.may not in {"no", "gives"})
    listed = {(line.broker.pk, line.vhost, line.user.name) for line in allowed}
    for visible, vhost in places:
        users = [user] if user else visible.index.by_vhost.get(vhost, ())
        denied = (name for name in users if (visible.broker.pk, vhost, name) not in listed)
        for gap in filter(None, (visible.live.describe_gaps(vhost, denied), visible.backend_note)):
            yield f"{visible.broker.name}: {gap}"


def _list_user_permissions(visible: VisibleAccess, user: str) -> Iterator[AccessResultRow]:
    index, url = visible.index, reverse("pages:access_user", args=[visible.broker.pk])
    for line in build_user_permission_table(index, user, url).lines:
        row = index.permissions_by_user[user][line.vhost]
        yield AccessResultRow(visible.broker, line.vhost, line.user, expressions=line.expressions, row=row)
    account = index.access.users.get(user)
    for client in visible.live.list_clients(user):
        may, why = "undecidable" if client.is_external else "yes", render_quoted_text_as_code(client.summary)
        yield AccessResultRow(visible.broker, client.vhost, account or User(user), may, why)
    if account is not None and "administrator" in account.tag_list:
        why = render_quoted_text_as_code("An administrator can grant itself any permission in any vhost.")
        yield AccessResultRow(visible.broker, "", account, "gives", why)


def _check_who_can_perform_operation(
    visible: VisibleAccess, vhost: str, user: str, operation: str, name: str
) -> Iterator[AccessResultRow]:
    access = visible.index.access
    question = _build_question(user, vhost, operation, name)
    allowed = list_allowed_users(visible.index, visible.live, question)
    people = [person for person in allowed if user in {"", person.user.name}]
    for person in people:
        yield AccessResultRow(visible.broker, vhost, person.user, "yes" if person.sure else "undecidable", person.why)
    able = [admin for admin in list_admins_who_can_self_grant(visible.index, question) if user in {"", admin.name}]
    for account in able:
        yield AccessResultRow(
            visible.broker, vhost, account, "gives", render_quoted_text_as_code("This user is a broker administrator.")
        )
    if user in access.users and not people and not able:
        why = render_quoted_text_as_code(" ".join(decide_access(access, question).why))
        yield AccessResultRow(visible.broker, vhost, access.users[user], "no", why)


def _list_warren_rows(
    visible: VisibleAccess, question: Question, principals: Sequence[Principal]
) -> Iterator[AccessResultRow]:
    verb = question.operation.partition(".")[2]
    warren = check_access_through_warren(visible, {verb: question}, principals=principals)
    for one in warren.principals or ():
        may, why = "yes" if one.is_certain else "undecidable", join_html((one.why, " ", warren.note))
        yield AccessResultRow(visible.broker, question.vhost, User(one.name), may, why, kind=one.kind)


def _build_question(user: str, vhost: str, operation: str, name: str) -> Question:
    return msgspec.structs.replace(Question(user, vhost, operation), **{_get_object_kind(operation): name})


def _suggest_similar_names(
    read: Iterable[VisibleAccess], user: str, operation: str, name: str, only: str
) -> Iterator[SimilarName]:
    search, of_queues = name.casefold(), _get_object_kind(operation) == "queue"
    names = {
        other
        for visible in read
        for vhost, names in (visible.index.queues if of_queues else visible.index.exchanges).items()
        if only in {"", vhost}
        for other in names.all
        if search in other.casefold()
    }
    for other in islice(sorted(names, key=natural_sort_key), _SIMILAR):
        params = {"user": user, "operation": operation, "name": other} | ({"vhost": only} if only else {})
        yield SimilarName(other, f"{reverse('pages:access_everywhere')}?{urlencode(params)}")


def _get_object_kind(operation: str) -> str:
    """Return the kind of object that an operation applies to: "queue" or "exchange"."""
    return OPERATIONS[operation][0]
