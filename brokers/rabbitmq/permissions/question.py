"""Parses requests to check whether a RabbitMQ user may connect or perform an AMQP 0-9-1 operation."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from brokers.core.text.field_errors import describe_msgspec_error

OPERATIONS: Final[Mapping[str, tuple[str, ...]]] = {
    "connect": (),
    "queue.declare": ("queue",),
    "queue.delete": ("queue",),
    "queue.bind": ("queue", "exchange"),
    "queue.unbind": ("queue", "exchange"),
    "queue.purge": ("queue",),
    "exchange.declare": ("exchange",),
    "exchange.delete": ("exchange",),
    "exchange.bind": ("destination", "source"),
    "exchange.unbind": ("destination", "source"),
    "basic.publish": ("exchange",),
    "basic.get": ("queue",),
    "basic.consume": ("queue",),
}

# Declaration arguments that can also be given as top-level fields.
OF_DECLARATIONS: Final = frozenset({"x-dead-letter-exchange", "alternate-exchange"})


class Question(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Whether `user` may perform `operation` in `vhost`. The other fields are the operation's arguments."""

    user: str
    vhost: str
    operation: str
    queue: str = ""
    exchange: str = ""
    destination: str = ""
    source: str = ""
    routing_key: str = ""
    passive: bool = False
    # The exchange type, for exchange.declare or for an exchange that is not in the definitions.
    type: str = ""
    # `arguments` may hold `x-dead-letter-exchange` or `alternate-exchange`. `headers` may hold CC and BCC.
    arguments: dict[str, Any] = {}
    headers: dict[str, Any] = {}


class QuestionError(Exception):
    """A request for an access check is invalid or incomplete. The error message gives the reason."""


def parse_access_question(fields: object) -> Question:
    """Build a Question from fields given as JSON or on the command line. Raises QuestionError."""
    if not isinstance(fields, Mapping):
        raise QuestionError("Enter a JSON object with `user`, `vhost` and `operation`.")
    apart = {name: value for name, value in fields.items() if name in OF_DECLARATIONS}
    if apart:
        others = {name: value for name, value in fields.items() if name not in apart}
        arguments = others.get("arguments") or {}
        fields = {**others, "arguments": {**arguments, **apart} if isinstance(arguments, Mapping) else arguments}
    strange = next((name for name in fields if name not in Question.__struct_fields__), None)
    if strange is not None:
        names = ", ".join(Question.__struct_fields__)
        raise QuestionError(f"A question has no field {strange!r}. Valid fields: {names}.")
    try:
        question = msgspec.convert(fields, Question, strict=False)
    except msgspec.ValidationError as error:
        raise QuestionError(describe_msgspec_error(error)) from error
    if question.operation not in OPERATIONS:
        raise QuestionError(f"There is no operation {question.operation!r}. Valid operations: {', '.join(OPERATIONS)}.")
    # Check for presence only, since an empty name means the default exchange or a server-named queue.
    missing = [name for name in OPERATIONS[question.operation] if name not in fields]
    if missing:
        raise QuestionError(f"{question.operation} needs {' and '.join(missing)}.")
    fixed = {name: resolve_exchange_label(getattr(question, name)) for name in ("exchange", "source", "destination")}
    return msgspec.structs.replace(question, **fixed)


def resolve_exchange_label(name: str) -> str:
    """Return the empty name for the default exchange's label in RabbitMQ's management UI."""
    return "" if name == "(AMQP default)" else name
