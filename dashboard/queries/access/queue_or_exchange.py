"""Who may do what to one queue or exchange, each operation decided as the broker would."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from brokers.rabbitmq.permissions.decision import Answer, decide
from brokers.rabbitmq.permissions.expression import find
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, User
from brokers.rabbitmq.permissions.question import question_of
from dashboard.queries.access.index import Index, natural
from dashboard.queries.access.levels import Level, level

_MARKS: Final = {True: "yes", False: "no", None: "open"}
_BINDS: Final = "queue.bind"
# What is asked for each heading, beside the object itself.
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


@dataclass(frozen=True, slots=True)
class May:
    """Whether a user may do one thing (yes, no, some, open where it can't be decided), and why."""

    mark: str
    why: str


@dataclass(frozen=True, slots=True)
class UserAnswers:
    """A user of the broker, with an answer for each heading."""

    user: User
    may: Sequence[May]


@dataclass(frozen=True, slots=True)
class ObjectAccess:
    """Everybody who may do something to an object. `others` reach the vhost and may do nothing to it.

    `administrators`: administrators among neither, who can give themselves every permission.
    """

    headings: Sequence[str]
    people: Sequence[UserAnswers]
    others: int
    administrators: Sequence[User] = ()


def object_access(index: Index, vhost: str, kind: str, name: str) -> ObjectAccess:
    """Return who may do what to an object, whether it exists or not."""
    people = []
    users = sorted(index.by_vhost.get(vhost, {}), key=natural)
    for user in users:
        may = [_may(index, {"user": user, "vhost": vhost, kind: name, **fields}) for _, fields in _HEADINGS[kind]]
        if any(answer.mark != "no" for answer in may):
            people.append(UserAnswers(index.access.users.get(user) or User(user), may))
    listed = {person.user.name for person in people}
    others = (account for account in index.access.users.values() if account.name not in listed)
    able = [account for account in others if "administrator" in account.tag_list]
    return ObjectAccess([heading for heading, _ in _HEADINGS[kind]], people, len(users) - len(people), able)


def _may(index: Index, fields: Mapping[str, Any]) -> May:
    """Decide one thing. Routing keys are left open: where topic permissions limit them, the answer is `some`."""
    access, exchange = index.access, fields.get("exchange", "")
    if fields["operation"] == _BINDS:
        decision = _reads(index, fields["user"], fields["vhost"], exchange)
    else:
        decision = decide(index.without_topics, question_of(fields))
    why = " ".join(decision.why)
    topics = access.topics.get((fields["user"], fields["vhost"]), ())
    topic = next((row for row in topics if row.exchange == exchange), None)
    declared = access.exchange(fields["vhost"], exchange)
    has_key = fields["operation"] in {_BINDS, "basic.publish"}
    if decision.allowed and has_key and topic and declared and declared.type == "topic":
        limit = topic.read if fields["operation"] == _BINDS else topic.write
        if level(limit, access.engine) is Level.ALL:
            return May("yes", why)
        return May("some", f"{why} Only with routing keys that match {limit!r}.")
    return May(_MARKS[decision.allowed], why)


def _reads(index: Index, user: str, vhost: str, exchange: str) -> Answer:
    """Decide the half of a binding that hangs on the exchange; the other takes write on the queue."""
    if exchange in {"", DEFAULT_EXCHANGE}:
        return Answer(False, ("Nobody can bind the default exchange.",))
    expression = index.access.rows[user, vhost].read
    match = find(expression, exchange, index.access.engine)
    verb = {True: "matches", False: "does not match", None: "may match"}[match.matches]
    return Answer(match.matches, (f"read {expression!r} {verb} exchange {exchange!r}. {match.why}".strip(),))
