"""Lists each user's access to one queue or exchange, evaluating permissions the way RabbitMQ does."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from brokers.access.analysis.index import PermissionIndex, natural_sort_key
from brokers.access.analysis.levels import MatchLevel, classify_permission_regex
from brokers.access.live import LiveAccess
from brokers.rabbitmq.permissions.decision import AccessDecision, decide_access
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, User
from brokers.rabbitmq.permissions.question import Question, parse_access_question
from dashboard.access.queries.markup import unescape_quoted_text
from dashboard.access.queries.through_warren import (
    WarrenAccess,
    check_access_through_warren,
    decide_for_any_routing_key,
)
from dashboard.access.queries.visible_permissions import VisibleAccess

_MARKS: Final = {True: "yes", False: "no", None: "open"}
_BINDS: Final = "queue.bind"
# The operation to check for each column heading.
_HEADINGS: Final[Mapping[str, Sequence[tuple[str, Mapping[str, Any]]]]] = {
    "queue": (
        ("Read and purge", {"operation": "basic.consume"}),
        ("Publish", {"operation": "basic.publish", "exchange": ""}),
        ("Declare and delete", {"operation": "queue.delete"}),
    ),
    "exchange": (
        ("Publish", {"operation": "basic.publish"}),
        ("Bind queues", {"operation": _BINDS}),
        ("Declare and delete", {"operation": "exchange.delete"}),
    ),
}
# Warren's actions for each of those columns. Unlike RabbitMQ, Warren has separate permissions to read and to purge.
WARREN_ACTIONS: Final[Mapping[str, Sequence[Mapping[str, str]]]] = {
    "queue": (
        {"read": "basic.consume", "purge": "queue.purge"},
        {"publish": "basic.publish"},
        {"delete": "queue.delete"},
    ),
    "exchange": ({"publish": "basic.publish"}, {"bind queues": _BINDS}, {"delete": "exchange.delete"}),
}


@dataclass(frozen=True, slots=True)
class OperationAccess:
    """Whether a user may perform an operation, and why.

    `mark` is "yes", "no", "some" (allowed only for certain routing keys), "live" (refused, but still happening on an
    open connection) or "open" (can't be determined).
    """

    mark: str
    why: str

    @property
    def plain_why(self) -> str:
        return unescape_quoted_text(self.why)


@dataclass(frozen=True, slots=True)
class UserAccessRow:
    user: User
    may: Sequence[OperationAccess]


@dataclass(frozen=True, slots=True)
class ObjectAccess:
    """The users who have any access to a queue or exchange, with a summary of those who don't.

    - `others`: the number of users who have permissions in the vhost, but not on this queue or exchange.
    - `administrators`: the administrators who have no access but could grant it to themselves.
    - `gaps`: why a denied user may have access on its open connections.
    """

    headings: Sequence[str]
    people: Sequence[UserAccessRow]
    others: int
    administrators: Sequence[User] = ()
    gaps: str = ""

    @property
    def allowed_user_count(self) -> int:
        """The number of users who are definitely allowed an operation."""
        return sum(any(one.mark not in {"no", "open"} for one in person.may) for person in self.people)


def compute_user_access_to_object(
    index: PermissionIndex, live: LiveAccess, vhost: str, kind: str, name: str
) -> ObjectAccess:
    """Return each user's access to a queue or exchange, whether or not the object exists."""
    people, users = [], index.by_vhost.get(vhost, {})
    denied = []
    for user in sorted({*users, *live.list_users(vhost)}, key=natural_sort_key):
        may = [
            _decide_with_open_connections(index, live, {"user": user, "vhost": vhost, kind: name, **fields})
            for _, fields in _HEADINGS[kind]
        ]
        if any(answer.mark != "no" for answer in may):
            people.append(UserAccessRow(index.access.users.get(user) or User(user), may))
        if any(answer.mark in {"no", "open"} for answer in may):
            denied.append(user)
    listed = {person.user.name for person in people}
    others = (account for account in index.access.users.values() if account.name not in listed)
    able = [account for account in others if "administrator" in account.tag_list]
    headings = [heading for heading, _ in _HEADINGS[kind]]
    return ObjectAccess(headings, people, len(users.keys() - listed), able, live.describe_gaps(vhost, denied))


def compute_warren_access_to_object(visible: VisibleAccess, vhost: str, kind: str, name: str) -> WarrenAccess:
    queue, exchange = (name, "") if kind == "queue" else ("", name)
    questions = {
        label: Question("", vhost, operation, queue=queue, exchange=exchange)
        for column in WARREN_ACTIONS[kind]
        for label, operation in column.items()
    }
    return check_access_through_warren(visible, questions, _decide_for_management_user)


def _decide_for_management_user(index: PermissionIndex, question: Question) -> bool | None:
    if question.operation == _BINDS and (question.user, question.vhost) in index.access.rows:
        return _check_read_permission_on_exchange(index, question.user, question.vhost, question.exchange).allowed
    return decide_for_any_routing_key(index, question)


def _decide_with_open_connections(
    index: PermissionIndex, live: LiveAccess, fields: Mapping[str, Any]
) -> OperationAccess:
    question = Question(**fields)
    if (question.user, question.vhost) in index.access.rows:
        permitted = _decide_access_for_operation(index, fields)
    else:
        permitted = OperationAccess("no", f"{question.user} has no permissions in vhost {question.vhost}.")
    if permitted.mark != "no":
        return permitted
    if (connected := live.decide(question) or live.decide_unrecorded(question)) is None:
        return permitted
    return OperationAccess("live" if connected.allowed else "open", " ".join(connected.why))


def _decide_access_for_operation(index: PermissionIndex, fields: Mapping[str, Any]) -> OperationAccess:
    """Return whether a user may perform an operation, taking routing key restrictions into account."""
    access, exchange = index.access, fields.get("exchange", "")
    if fields["operation"] == _BINDS:
        decision = _check_read_permission_on_exchange(index, fields["user"], fields["vhost"], exchange)
    else:
        decision = decide_access(index.access_without_topic_permissions, parse_access_question(fields))
    why = " ".join(decision.why)
    topics = access.topics.get((fields["user"], fields["vhost"]), ())
    topic = next((row for row in topics if row.exchange == exchange), None)
    declared = access.get_exchange(fields["vhost"], exchange)
    has_key = fields["operation"] in {_BINDS, "basic.publish"}
    if decision.allowed and has_key and topic and declared and declared.type == "topic":
        limit = topic.read if fields["operation"] == _BINDS else topic.write
        if classify_permission_regex(limit, access.engine) is MatchLevel.ALL:
            return OperationAccess("yes", why)
        return OperationAccess("some", f"{why} Only with routing keys that match {limit!r}.")
    return OperationAccess(_MARKS[decision.allowed], why)


def _check_read_permission_on_exchange(index: PermissionIndex, user: str, vhost: str, exchange: str) -> AccessDecision:
    """Binding also needs write permission on the queue, which is not checked here."""
    if exchange in {"", DEFAULT_EXCHANGE}:
        return AccessDecision(False, ("Nobody can bind the default exchange.",))
    expression = index.access.rows[user, vhost].read
    match = match_expression(expression, exchange, index.access.engine)
    verb = {True: "matches", False: "does not match", None: "may match"}[match.matches]
    return AccessDecision(match.matches, (f"read {expression!r} {verb} exchange {exchange!r}. {match.why}".strip(),))
