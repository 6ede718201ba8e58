"""Decides whether a user may perform an operation, and explains which permission allows or denies it.

The rules were verified for each operation against every tested RabbitMQ version (see tests/access).
"""

from base64 import urlsafe_b64encode
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final

from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import DEFAULT_EXCHANGE, AccessIndex, PermissionRow
from brokers.rabbitmq.permissions.question import Question
from brokers.rabbitmq.versions import parse_version_or_newest

CONFIGURE, WRITE, READ = "configure", "write", "read"
PASSIVE_DECLARE_CHECKED_SINCE: Final = (4, 2, 6)
_DLX, _AE = "x-dead-letter-exchange", "alternate-exchange"
# Only these operations strip line breaks from names.
_STRIPS: Final = frozenset({"declare", "delete", "bind", "unbind"})
# An example of a server-generated queue name. Other operations with an empty queue name also refer to that queue.
_SERVER_NAMED: Final = "amq.gen-JzTY20BRgKO-HjmUJj0wLg"
# More sample names. If an expression matches only some of them, the result depends on the random suffix.
_BY_CHANCE: Final = tuple(
    "amq.gen-" + urlsafe_b64encode(blake2b(bytes([number]), digest_size=16).digest()).decode().rstrip("=")
    for number in range(48)
)
_REPLY_TO: Final = "amq.rabbitmq.reply-to"


@dataclass(frozen=True, slots=True)
class AccessDecision:
    """`allowed` is None if Warren can't predict the broker's decision. `why` ends with the deciding reason."""

    allowed: bool | None
    why: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PermissionCheck:
    """An operation requires any one of `permissions` on this queue or exchange."""

    permissions: tuple[str, ...]
    kind: str
    name: str


class _DeniedError(Exception):
    """The operation is denied regardless of the user's permissions."""


def decide_access(access: AccessIndex, question: Question) -> AccessDecision:
    if question.vhost not in access.vhosts:
        return AccessDecision(False, (f"There is no vhost {question.vhost!r}.",))
    if question.user not in access.users:
        return AccessDecision(False, (f"The broker has no user {question.user!r}.",))
    row = access.rows.get((question.user, question.vhost))
    if row is None:
        return AccessDecision(False, (f"{question.user} has no permissions in vhost {question.vhost}.",))
    if question.operation == "connect":
        return AccessDecision(True, (f"{question.user} has permissions in vhost {question.vhost}.",))
    if question.operation in {"queue.purge", "basic.get"} and (question.vhost, question.queue) in access.streams:
        return AccessDecision(False, (f"{question.queue!r} is a stream, which doesn't support {question.operation}.",))
    try:
        needed = [] if _is_direct_reply_to(question) else list(_iter_required_checks(access, question))
    except _DeniedError as error:
        return AccessDecision(False, (str(error),))
    answers = [_evaluate_permission_check(access, row, check) for check in needed]
    if all(answer.allowed is not False for answer in answers):
        answers += _evaluate_topic_permissions(access, question)
    denied = next((answer for answer in answers if answer.allowed is False), None)
    if denied is not None:
        return denied
    undecided = next((answer for answer in answers if answer.allowed is None), None)
    if undecided is not None:
        return undecided
    why = tuple(reason for answer in answers for reason in answer.why)
    return AccessDecision(True, why or ("No other permission is required.",))


def list_passive_declare_permissions(rabbitmq: str) -> tuple[str, ...]:
    """Return the permissions that allow a passive declare on this RabbitMQ version. Any one of them is enough.

    The result is empty if the version doesn't check passive declares. An unknown version counts as the latest.
    """
    version = parse_version_or_newest(rabbitmq)
    if version < PASSIVE_DECLARE_CHECKED_SINCE:
        return ()
    return (CONFIGURE,) if version in {(4, 2, 6), (4, 3, 0)} else (CONFIGURE, WRITE, READ)


def _is_direct_reply_to(question: Question) -> bool:
    if question.queue.startswith(f"{_REPLY_TO}."):
        # An RPC server declares a reply address to check whether the client is still there.
        return question.operation == "queue.declare"
    return question.queue == _REPLY_TO and question.operation in {"basic.consume", "queue.declare"}


def _iter_required_checks(access: AccessIndex, question: Question) -> Iterator[PermissionCheck]:
    area, _, verb = question.operation.partition(".")
    queue, exchange, source, destination = (
        _normalize_resource_name(name, verb)
        for name in (question.queue, question.exchange, question.source, question.destination)
    )
    queue = queue or _SERVER_NAMED
    match question.operation:
        case "queue.declare" | "exchange.declare":
            if area == "queue" and question.queue.startswith("amq.") and not question.passive:
                raise _DeniedError(f"Nobody can declare {queue}: names that start with amq. are reserved.")
            yield from _iter_checks_for_declaration(access, question, area, queue if area == "queue" else exchange)
        case "queue.delete":
            yield PermissionCheck((CONFIGURE,), "queue", queue)
        case "exchange.delete":
            if exchange in {"", DEFAULT_EXCHANGE} or exchange.startswith("amq."):
                raise _DeniedError("Nobody can delete the default exchange or an exchange whose name starts with amq.")
            yield PermissionCheck((CONFIGURE,), "exchange", exchange)
        case "queue.bind" | "queue.unbind":
            _reject_default_exchange(exchange)
            yield PermissionCheck((WRITE,), "queue", queue)
            yield PermissionCheck((READ,), "exchange", exchange)
        case "exchange.bind" | "exchange.unbind":
            _reject_default_exchange(source)
            _reject_default_exchange(destination)
            yield PermissionCheck((WRITE,), "exchange", destination)
            yield PermissionCheck((READ,), "exchange", source)
        case "basic.publish":
            target = access.get_exchange(question.vhost, exchange)
            if target is not None and target.internal:
                raise _DeniedError(f"Nobody can publish to {exchange}: it is internal.")
            yield PermissionCheck((WRITE,), "exchange", exchange or DEFAULT_EXCHANGE)
        case _:
            yield PermissionCheck((READ,), "queue", queue)


def _iter_checks_for_declaration(
    access: AccessIndex, question: Question, area: str, name: str
) -> Iterator[PermissionCheck]:
    if question.passive:
        if not name:
            raise _DeniedError("Nobody can declare the default exchange, not even passively.")
        if permissions := list_passive_declare_permissions(access.rabbitmq):
            yield PermissionCheck(permissions, area, name)
        return
    if area == "exchange":
        _reject_default_exchange(name)
    exists = (
        name in access.queues.get(question.vhost, ()) if area == "queue" else access.get_exchange(question.vhost, name)
    )
    if area == "exchange" and name.startswith("amq.") and not exists:
        raise _DeniedError(f"Nobody can declare {name}: names that start with amq. are reserved.")
    yield PermissionCheck((CONFIGURE,), area, name)
    other = question.arguments.get(_DLX if area == "queue" else _AE)
    if isinstance(other, str) and not exists:
        yield PermissionCheck((READ,), area, name)
        yield PermissionCheck((WRITE,), "exchange", other or DEFAULT_EXCHANGE)


def _reject_default_exchange(name: str) -> None:
    if name in {"", DEFAULT_EXCHANGE}:
        raise _DeniedError("Nobody can declare, bind or unbind the default exchange.")


def _normalize_resource_name(name: str, verb: str) -> str:
    return name.replace("\r", "").replace("\n", "") if verb in _STRIPS else name


def _evaluate_permission_check(access: AccessIndex, row: PermissionRow, check: PermissionCheck) -> AccessDecision:
    """Decide whether a user has at least one of the permissions that `check` lists for a queue or exchange."""
    failures: list[tuple[bool | None, str]] = []
    kind = "a server-named queue such as" if check.name == _SERVER_NAMED else check.kind
    for permission in check.permissions:
        expression = getattr(row, permission)
        match = match_expression(expression, check.name, access.engine)
        what = f"{permission} {expression!r}"
        if check.name == _SERVER_NAMED and match.matches is not None:
            others = {match_expression(expression, name, access.engine).matches for name in _BY_CHANCE}
            if others != {match.matches}:
                failures.append((None, f"{what} does not match {kind} {check.name!r}: its name is random."))
                continue
        if match.matches:
            # A match in the middle of a name is surprising, so show the matched part.
            part = "" if check.name.startswith(match.part) else f" (substring {match.part!r})"
            return AccessDecision(True, (f"{what} matches {kind} {check.name!r}{part}.",))
        failures.append((match.matches, f"{what} does not match {kind} {check.name!r}: {match.why}"))
    undecided = next((reason for matches, reason in failures if matches is None), None)
    if undecided is not None:
        return AccessDecision(None, (undecided.replace("does not match", "may match"),))
    return AccessDecision(False, tuple(reason for _, reason in failures))


def _evaluate_topic_permissions(access: AccessIndex, question: Question) -> Sequence[AccessDecision]:
    """Check each routing key. Without a topic exchange or topic permissions for it, RabbitMQ allows all keys."""
    permission, exchange, keys = _get_required_topic_permission(access, question)
    target = access.get_exchange(question.vhost, exchange)
    if not permission or (target.type if target else question.type) != "topic":
        return ()
    rows = access.topics.get((question.user, question.vhost), ())
    row = next((topic for topic in rows if topic.exchange == exchange), None)
    if row is None:
        return ()
    expression = getattr(row, permission)
    for name, value in (("username", question.user), ("vhost", question.vhost)):
        expression = expression.replace(
            f"{{{name}}}", _escape_regex(value) if _does_version_escape_topic_variables(access.rabbitmq) else value
        )
    answers = []
    for key in keys:
        match = match_expression(expression, key, access.engine)
        what = f"topic {permission} {expression!r} on {exchange}"
        if match.matches:
            answers.append(AccessDecision(True, (f"{what} matches routing key {key!r}.",)))
        else:
            verb = "may match" if match.matches is None else "does not match"
            answers.append(AccessDecision(match.matches, (f"{what} {verb} routing key {key!r}: {match.why}",)))
    return answers


def _get_required_topic_permission(access: AccessIndex, question: Question) -> tuple[str, str, list[str]]:
    match question.operation:
        case "basic.publish":
            more = []
            if parse_version_or_newest(access.rabbitmq) >= (4,):
                for name in ("CC", "BCC"):
                    copies = question.headers.get(name) or []
                    more += [str(key) for key in (copies if isinstance(copies, list) else [copies])]
            return WRITE, question.exchange, [question.routing_key, *more]
        case "queue.bind" | "queue.unbind":
            return READ, _normalize_resource_name(question.exchange, "bind"), [question.routing_key]
        case "exchange.bind" | "exchange.unbind":
            return READ, _normalize_resource_name(question.source, "bind"), [question.routing_key]
    return "", "", []


def _does_version_escape_topic_variables(rabbitmq: str) -> bool:
    return parse_version_or_newest(rabbitmq) >= (4, 2, 4)


def _escape_regex(text: str) -> str:
    return "".join(f"\\{letter}" if letter in ".^$*+?()[]{}|\\-" else letter for letter in text)
