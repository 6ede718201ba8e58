"""The answer: which row, which expression and which part of it allows an operation, or what denies it. Pure.

The rules were tried on real brokers 3.10, 4.0 and 4.3, operation by operation (tests/access).
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final

from brokers.rabbitmq.permissions.expression import find, version_of
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, Access, PermissionRow
from brokers.rabbitmq.permissions.question import Question

CONFIGURE, WRITE, READ = "configure", "write", "read"
_DLX, _AE = "x-dead-letter-exchange", "alternate-exchange"
# Line ends are dropped from names by declare, bind and delete, and by no other operation.
_STRIPS: Final = frozenset({"declare", "delete", "bind", "unbind"})
# What the broker calls a queue that is declared without a name. Other operations without one mean that queue, too.
_SERVER_NAMED: Final = "amq.gen-JzTY20BRgKO-HjmUJj0wLg"
# What follows the prefix is random: where an expression takes some of these and not others, chance decides.
_BY_CHANCE: Final = tuple(
    "amq.gen-" + urlsafe_b64encode(blake2b(bytes([number]), digest_size=16).digest()).decode().rstrip("=")
    for number in range(48)
)
_REPLY_TO: Final = "amq.rabbitmq.reply-to"


@dataclass(frozen=True, slots=True)
class Answer:
    """`allowed` is None where it can't be decided. `why` is the chain of reasons, the deciding one last."""

    allowed: bool | None
    why: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Check:
    """One permission that an operation takes on one object; with several names of permissions, any of them."""

    permissions: tuple[str, ...]
    kind: str
    name: str


class _DeniedError(Exception):
    """Denied whatever the permissions are."""


def decide(access: Access, question: Question) -> Answer:
    """Answer a question as the broker would."""
    if question.vhost not in access.vhosts:
        return Answer(False, (f"There is no vhost {question.vhost!r}.",))
    if question.user not in access.users:
        return Answer(False, (f"The broker has no user {question.user!r}.",))
    row = access.rows.get((question.user, question.vhost))
    if row is None:
        return Answer(False, (f"{question.user} has no permissions in vhost {question.vhost}.",))
    if question.operation == "connect":
        return Answer(True, (f"{question.user} has permissions in vhost {question.vhost}.",))
    try:
        needed = [] if _is_direct_reply(question) else list(_checks(access, question))
    except _DeniedError as error:
        return Answer(False, (str(error),))
    answers = [_check(access, row, check) for check in needed]
    answers += _topics(access, question) if all(answer.allowed is not False for answer in answers) else []
    denied = next((answer for answer in answers if answer.allowed is False), None)
    if denied is not None:
        return denied
    undecided = next((answer for answer in answers if answer.allowed is None), None)
    if undecided is not None:
        return undecided
    why = tuple(reason for answer in answers for reason in answer.why)
    return Answer(True, why or ("No other permission is required.",))


def _is_direct_reply(question: Question) -> bool:
    return question.queue == _REPLY_TO and question.operation in {"basic.consume", "queue.declare"}


def _checks(access: Access, question: Question) -> Iterator[Check]:
    area, _, verb = question.operation.partition(".")
    queue, exchange, source, destination = (
        _name(name, verb) for name in (question.queue, question.exchange, question.source, question.destination)
    )
    queue = queue or _SERVER_NAMED
    match question.operation:
        case "queue.declare" | "exchange.declare":
            if area == "queue" and question.queue.startswith("amq.") and not question.passive:
                raise _DeniedError(f"Nobody can declare {queue}: names that start with amq. are reserved.")
            yield from _declare(access, question, area, queue if area == "queue" else exchange)
        case "queue.delete":
            yield Check((CONFIGURE,), "queue", queue)
        case "exchange.delete":
            if exchange in {"", DEFAULT_EXCHANGE} or exchange.startswith("amq."):
                raise _DeniedError("Nobody can delete the default exchange or an exchange whose name starts with amq.")
            yield Check((CONFIGURE,), "exchange", exchange)
        case "queue.bind" | "queue.unbind":
            _refuse_default(exchange)
            yield Check((WRITE,), "queue", queue)
            yield Check((READ,), "exchange", exchange)
        case "exchange.bind" | "exchange.unbind":
            _refuse_default(source)
            _refuse_default(destination)
            yield Check((WRITE,), "exchange", destination)
            yield Check((READ,), "exchange", source)
        case "basic.publish":
            target = access.exchange(question.vhost, exchange)
            if target is not None and target.internal:
                raise _DeniedError(f"Nobody can publish to {exchange}: it is internal.")
            yield Check((WRITE,), "exchange", exchange or DEFAULT_EXCHANGE)
        case _:
            yield Check((READ,), "queue", queue)


def _declare(access: Access, question: Question, area: str, name: str) -> Iterator[Check]:
    if question.passive:
        version = version_of(access.rabbitmq)
        if version < (4, 1):
            return
        narrow = version < (4, 2, 7) or version == (4, 3, 0)
        yield Check((CONFIGURE,) if narrow else (CONFIGURE, WRITE, READ), area, name)
        return
    if area == "exchange":
        _refuse_default(name)
    exists = name in access.queues.get(question.vhost, ()) if area == "queue" else access.exchange(question.vhost, name)
    if area == "exchange" and name.startswith("amq.") and not exists:
        raise _DeniedError(f"Nobody can declare {name}: names that start with amq. are reserved.")
    yield Check((CONFIGURE,), area, name)
    other = question.arguments.get(_DLX if area == "queue" else _AE)
    if isinstance(other, str) and not exists:
        yield Check((READ,), area, name)
        yield Check((WRITE,), "exchange", other or DEFAULT_EXCHANGE)


def _refuse_default(name: str) -> None:
    if name in {"", DEFAULT_EXCHANGE}:
        raise _DeniedError("Nobody can declare, bind or unbind the default exchange.")


def _name(name: str, verb: str) -> str:
    return name.replace("\r", "").replace("\n", "") if verb in _STRIPS else name


def _check(access: Access, row: PermissionRow, check: Check) -> Answer:
    """Look for the object's name in the expression of the permission; of several permissions one is enough."""
    failures: list[tuple[bool | None, str]] = []
    kind = "a server-named queue such as" if check.name == _SERVER_NAMED else check.kind
    for permission in check.permissions:
        expression = getattr(row, permission)
        match = find(expression, check.name, access.engine)
        what = f"{permission} {expression!r}"
        if check.name == _SERVER_NAMED and match.matches is not None:
            others = {find(expression, name, access.engine).matches for name in _BY_CHANCE}
            if others != {match.matches}:
                failures.append((None, f"{what} does not match {kind} {check.name!r}: its name is random."))
                continue
        if match.matches:
            # A match in the middle of a name is a surprise, and is spelled out.
            part = "" if check.name.startswith(match.part) else f" (substring {match.part!r})"
            return Answer(True, (f"{what} matches {kind} {check.name!r}{part}.",))
        failures.append((match.matches, f"{what} does not match {kind} {check.name!r}: {match.why}"))
    undecided = next((reason for matches, reason in failures if matches is None), None)
    if undecided is not None:
        return Answer(None, (undecided.replace("does not match", "may match"),))
    return Answer(False, tuple(reason for _, reason in failures))


def _topics(access: Access, question: Question) -> Sequence[Answer]:
    """Topic permissions: of topic exchanges alone, after the others. Without a row there is nothing to pass."""
    permission, exchange, keys = _topic_check(access, question)
    target = access.exchange(question.vhost, exchange)
    if not permission or (target.type if target else question.type) != "topic":
        return ()
    rows = access.topics.get((question.user, question.vhost), ())
    row = next((topic for topic in rows if topic.exchange == exchange), None)
    if row is None:
        return ()
    expression = getattr(row, permission)
    for name, value in (("username", question.user), ("vhost", question.vhost)):
        expression = expression.replace(f"{{{name}}}", _escaped(value) if _escapes(access.rabbitmq) else value)
    answers = []
    for key in keys:
        match = find(expression, key, access.engine)
        what = f"topic {permission} {expression!r} on {exchange}"
        if match.matches:
            answers.append(Answer(True, (f"{what} matches routing key {key!r}.",)))
        else:
            verb = "may match" if match.matches is None else "does not match"
            answers.append(Answer(match.matches, (f"{what} {verb} routing key {key!r}: {match.why}",)))
    return answers


def _topic_check(access: Access, question: Question) -> tuple[str, str, list[str]]:
    match question.operation:
        case "basic.publish":
            more = []
            if version_of(access.rabbitmq) >= (4,):
                for name in ("CC", "BCC"):
                    copies = question.headers.get(name) or []
                    more += [str(key) for key in (copies if isinstance(copies, list) else [copies])]
            return WRITE, question.exchange, [question.routing_key, *more]
        case "queue.bind" | "queue.unbind":
            return READ, _name(question.exchange, "bind"), [question.routing_key]
        case "exchange.bind" | "exchange.unbind":
            return READ, _name(question.source, "bind"), [question.routing_key]
    return "", "", []


def _escapes(rabbitmq: str) -> bool:
    return version_of(rabbitmq) >= (4, 2, 4)


def _escaped(text: str) -> str:
    return "".join(f"\\{letter}" if letter in ".^$*+?()[]{}|\\-" else letter for letter in text)
