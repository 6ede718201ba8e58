"""The permission check: whether a user can perform an operation, with the reasons."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final
from urllib.parse import urlencode

from django.utils.safestring import SafeString

from brokers.rabbitmq.permissions.decision import Answer, decide
from brokers.rabbitmq.permissions.model import Access, User
from brokers.rabbitmq.permissions.question import OPERATIONS, Question, QuestionError, question_of
from dashboard.queries.access.allowed_users import AllowedUser, anyone, can_give_themselves, vhosts_with
from dashboard.queries.access.existence import Existence, existence
from dashboard.queries.access.routing_keys import some_keys
from dashboard.queries.access.visible_permissions import VisibleAccess
from dashboard.queries.access.words import code, joined, with_code


class Verdict(StrEnum):
    """The answer in a word."""

    YES = "yes"
    SOME = "some"
    NO = "no"
    UNDECIDABLE = "undecidable"
    EXTERNAL = "external"


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation that can be checked, with its form `fields` and the permissions that it `requires`."""

    name: str
    words: str
    fields: tuple[str, ...]
    requires: str

    @property
    def label(self) -> str:
        """The text of its option: `Purge queue`."""
        noun = {"basic.publish": "exchange", "connect": "to vhost"}.get(self.name) or (
            "exchange" if self.name.startswith("exchange.") else "queue"
        )
        return f"{self.words} {noun}".capitalize()

    @property
    def area(self) -> str:
        """The label of its option group."""
        return {"basic": "Messages", "queue": "Queue", "exchange": "Exchange"}.get(self.name.partition(".")[0], "Vhost")


_QUEUE_BOUND: Final = "requires write permission on the queue and read permission on the exchange."
_EXCHANGE_BOUND: Final = "requires write permission on the destination and read permission on the source."
_DECLARED: Final = (
    "Declaring requires configure permission. With {}, it also requires read permission, and write permission on "
    "that exchange."
)
# Operation, verb, optional fields, and the required permissions.
_OPERATIONS: Final = (
    ("basic.publish", "publish to", ("routing_key",), "Publishing requires write permission on the exchange."),
    ("basic.consume", "consume from", (), "Consuming requires read permission on the queue."),
    ("basic.get", "get from", (), "Getting messages requires read permission on the queue."),
    (
        "queue.purge",
        "purge",
        (),
        "Purging requires read permission on the queue. RabbitMQ has no separate purge permission.",
    ),
    ("queue.declare", "declare", ("dlx",), _DECLARED.format("a dead-letter exchange")),
    ("queue.delete", "delete", (), "Deleting requires configure permission on the queue."),
    ("queue.bind", "bind", ("routing_key",), f"Binding {_QUEUE_BOUND}"),
    ("queue.unbind", "unbind", ("routing_key",), f"Unbinding {_QUEUE_BOUND}"),
    ("exchange.declare", "declare", ("ae",), _DECLARED.format("an alternate exchange")),
    ("exchange.delete", "delete", (), "Deleting requires configure permission on the exchange."),
    ("exchange.bind", "bind", ("routing_key",), f"Binding {_EXCHANGE_BOUND}"),
    ("exchange.unbind", "unbind", ("routing_key",), f"Unbinding {_EXCHANGE_BOUND}"),
    ("connect", "connect", (), "Connecting requires permissions in the vhost, even empty ones."),
)
OPERATION_WORDS: Final = tuple(
    Operation(name, words, (*OPERATIONS[name], *more), requires) for name, words, more, requires in _OPERATIONS
)
_BY_NAME: Final = {operation.name: operation for operation in OPERATION_WORDS}
# Fields of the page that are arguments of a declaration.
_ARGUMENTS: Final = {"dlx": "x-dead-letter-exchange", "ae": "alternate-exchange"}

_VERDICTS: Final = {True: Verdict.YES, False: Verdict.NO, None: Verdict.UNDECIDABLE}
_NAMED_VHOSTS: Final = 5
_NAMED: Final = {
    "queue": "queue",
    "exchange": "exchange",
    "destination": "exchange",
    "source": "exchange",
    "routing_key": "with routing key",
    "dlx": "with dead-letter exchange",
    "ae": "with alternate exchange",
}


@dataclass(frozen=True, slots=True)
class Reason:
    """One reason of the chain. `mark`: yes, no, or open where it can't be decided."""

    mark: str
    sentence: SafeString


@dataclass(frozen=True, slots=True)
class QuestionAnswer:
    """A question's answer. `problem` says what the question lacks where there is none.

    `people`: everybody who may, where the question names no user. `administrators`: administrators who may not, and can
    give themselves the permission. `absent`: what it is about and does not exist. `vhosts`: the vhosts to choose
    from, if the name exists in several.
    """

    question: Question | None
    verdict: Verdict | None = None
    steps: tuple[Reason, ...] = ()
    problem: str = ""
    note: str = ""
    people: tuple[AllowedUser, ...] | None = None
    administrators: tuple[User, ...] = ()
    absent: SafeString | None = None
    vhosts: tuple[str, ...] = ()

    @property
    def sure(self) -> int:
        """How many of `people` certainly may."""
        return sum(person.sure for person in self.people or ())

    @property
    def anyone(self) -> str:
        """The same question about everybody, as a query string."""
        if self.question is None:
            return ""
        params = {"operation": self.question.operation, "vhost": self.question.vhost, **_entered(self.question)}
        return urlencode({name: value for name, value in params.items() if value})

    @property
    def others(self) -> str:
        """The query string of the page about the object and all that people may do to it; empty for a connection."""
        if self.question is None or self.question.operation == "connect":
            return ""
        of_queue = "queue" in _BY_NAME[self.question.operation].fields
        name = self.question.queue if of_queue else self.question.exchange or self.question.destination
        return urlencode({"vhost": self.question.vhost, "queue" if of_queue else "exchange": name})

    @property
    def statement(self) -> SafeString:
        """The question as a statement, after `can` or `cannot`."""
        if self.question is None:
            return joined(())
        operation = _BY_NAME[self.question.operation]
        words: list[str] = [operation.words]
        for name, text in _entered(self.question).items():
            if name == "exchange" and not text:
                words.append(" the default exchange")
            elif text:
                joins = " from" if operation.words == "unbind" else " to"
                bound = joins if name == "source" or (name == "exchange" and operation.fields[0] == "queue") else ""
                words += [f"{bound} {_NAMED[name]} ", code(text)]
        place = " to vhost " if operation.name == "connect" else " in vhost "
        return joined((*words, place, code(self.question.vhost)))


def _entered(question: Question) -> dict[str, str]:
    """Return the fields of a question's operation, as the form has them."""
    return {
        name: question.arguments.get(_ARGUMENTS[name], "") if name in _ARGUMENTS else getattr(question, name)
        for name in _BY_NAME[question.operation].fields
    }


def answer(visible: VisibleAccess, params: Mapping[str, str]) -> QuestionAnswer | None:
    """Run the check in the query string, or return None if there is none."""
    if not params.get("operation"):
        return None
    fields = _fields(params)
    access = visible.index.access
    if not fields["vhost"]:
        having = list(access.vhosts) if len(access.vhosts) == 1 else vhosts_with(visible.index, fields)
        if len(having) != 1:
            problem = "Select a vhost in the top bar."
            return QuestionAnswer(None, problem=problem, vhosts=tuple(having[:_NAMED_VHOSTS]))
        fields["vhost"] = having[0]
    try:
        question = question_of(fields)
    except QuestionError as error:
        return QuestionAnswer(None, problem=str(error))
    if question.user:
        reply = _for_user(visible, question)
    elif question.vhost not in access.vhosts:
        return QuestionAnswer(None, problem=f"There is no vhost {question.vhost!r}.")
    else:
        able = can_give_themselves(visible.index, question)
        reply = QuestionAnswer(
            question, people=anyone(visible.index, question), administrators=able, note=_also(visible)
        )
    return replace(reply, absent=_absent(visible, question))


def decide_in_full(
    access: Access, question: Question, external: Sequence[str], *, sees_all_vhosts: bool = True
) -> Answer:
    """Answer a question in full. With `sees_all_vhosts`, `access` has every user of the broker."""
    if other := elsewhere(access, question, external, sees_all_vhosts=sees_all_vhosts):
        return Answer(None, (other,))
    if not sees_all_vhosts and question.vhost not in access.vhosts:
        return Answer(None, (f"Vhost {question.vhost!r} does not exist, or you don't have permission to view it.",))
    if not sees_all_vhosts and question.user not in access.users:
        return Answer(False, (f"{question.user!r} has no permissions in vhost {question.vhost!r}.",))
    decision = decide(access, question)
    if decision.allowed is False and not question.routing_key and decide(replace(access, topics={}), question).allowed:
        return Answer(False, (*decision.why, "A different routing key may be allowed."))
    return decision


def elsewhere(access: Access, question: Question, external: Sequence[str], *, sees_all_vhosts: bool) -> str:
    """Explain that an external backend decides for this user, or return "" if the broker does."""
    if not external or question.vhost not in access.vhosts or question.user in access.users:
        return ""
    others = " or ".join(external)
    if not sees_all_vhosts:
        # It may be a user who reaches other vhosts only.
        return (
            f"{question.user!r} has no permissions in vhost {question.vhost!r} in the broker's internal "
            f"database. {others} may still allow access, but Warren can't check that."
        )
    return f"{question.user!r} is not in the broker's internal database. {others} decides, and Warren can't query it."


def _absent(visible: VisibleAccess, question: Question) -> SafeString | None:
    """Name the queue or exchange that does not exist: perhaps it is misspelt."""
    if question.vhost not in visible.index.access.vhosts or question.operation.endswith(".declare"):
        return None
    for field in _BY_NAME[question.operation].fields:
        kind = _NAMED[field]
        name = getattr(question, field, "")
        if kind in {"queue", "exchange"} and name and existence(visible, question.vhost, kind, name) is Existence.NO:
            return joined((f"{kind} ", code(name)))
    return None


def _fields(params: Mapping[str, str]) -> dict[str, Any]:
    operation = _BY_NAME.get(params["operation"])
    fields: dict[str, Any] = {name: params.get(name, "") for name in ("user", "vhost", "operation")}
    for name in operation.fields if operation else ():
        if name not in _ARGUMENTS:
            fields[name] = params.get(name, "")
        elif params.get(name):
            fields["arguments"] = {_ARGUMENTS[name]: params[name]}
    return fields


def _for_user(visible: VisibleAccess, question: Question) -> QuestionAnswer:
    access, sees_all_vhosts = visible.index.access, visible.index.has_all_vhosts
    if other := elsewhere(access, question, visible.external, sees_all_vhosts=sees_all_vhosts):
        verdict = Verdict.EXTERNAL if sees_all_vhosts else Verdict.UNDECIDABLE
        return QuestionAnswer(question, verdict, (Reason("open", with_code(other)),))
    some = some_keys(visible.index, question)
    decision = some or decide_in_full(access, question, (), sees_all_vhosts=sees_all_vhosts)
    steps = []
    enters = decide(access, Question(user=question.user, vhost=question.vhost, operation="connect"))
    if question.operation != "connect" and enters.allowed:
        steps.append(Reason("yes", with_code(enters.why[0])))
        steps.append(Reason("yes", with_code(_BY_NAME[question.operation].requires)))
        before = decide(visible.index.without_topics, question) if decision.allowed is not True else decision
        if before.allowed and before is not decision:
            steps += [Reason("yes", with_code(sentence)) for sentence in before.why]
    mark = {True: "yes", False: "no", None: "open"}[decision.allowed]
    steps += [Reason(mark, with_code(sentence)) for sentence in decision.why]
    verdict = Verdict.SOME if some else _VERDICTS[decision.allowed]
    return QuestionAnswer(question, verdict, tuple(steps), note=_also(visible) if decision.allowed else "")


def _also(visible: VisibleAccess) -> str:
    if not visible.external:
        return ""
    return (
        f"{' or '.join(visible.external)} is enabled on this broker. If the broker also uses it for authorization, "
        "it must allow this operation too."
    )
