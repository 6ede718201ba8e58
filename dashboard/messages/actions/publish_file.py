"""Checks and publishes a file of messages, for the Publish dialog and for `warren messages publish`."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import IO, Final

from brokers.messages.files.read import FileMessage, read_message_file
from brokers.messages.peeking import PeekedMessage
from brokers.messages.publish import PublishOutcome, PublishStatus, check_publish_target
from brokers.messages.publish_checks import check_message
from brokers.messages.spool import Spool
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from brokers.text_encoding import FileError
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions.messages import publish_messages
from dashboard.messages.actions.replay_request import LONGEST_NAME, TOO_LONG

_MAX_LISTED_FAILURES: Final = 20


@dataclass(frozen=True, slots=True)
class PublishTarget:
    """Where to publish a file. If `key` is None, each message keeps its routing key."""

    broker: Broker
    vhost: str
    exchange: str
    key: str | None


@dataclass(slots=True)
class FileOutcome:
    """The result of publishing a file.

    `failures` describes the first messages that were not routed. `error` is the reason that publishing stopped early.
    """

    total: int
    counts: Counter[PublishStatus] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)
    error: str = ""

    @property
    def is_success(self) -> bool:
        return not self.error and self.counts[PublishStatus.ROUTED] == self.total


def check_file(
    actor: Actor, target: PublishTarget, file: IO[bytes], max_bytes: int | None = None
) -> Iterator[FileMessage]:
    """Yield a file's messages as they would be published. Requires the replay permission.

    Raises FileError if a message is invalid, and ActionRefusedError if the target is unavailable.
    """
    require_permission(actor.rights, Permission.REPLAY, target.broker, target.vhost)
    if any(len(name.encode()) > LONGEST_NAME for name in (target.exchange, target.key or "")):
        raise ActionRefusedError(TOO_LONG)
    with convert_broker_errors(actor.rights, target.broker):
        rules, frame_max = check_publish_target(target.broker, target.vhost, target.exchange)
    try:
        for entry in read_message_file(file, max_bytes):
            checked = check_message(entry.message, rules, frame_max)
            if checked.refusal:
                raise FileError(f"{entry.location}: {checked.refusal}")
            key = entry.message.routing_key if target.key is None else target.key.encode()
            yield replace(entry, message=replace(entry.message, routing_key=key, properties=checked.properties))
    except OSError as error:
        raise FileError(f"The file can't be read: {error.strerror}.") from error


def publish_file(actor: Actor, target: PublishTarget, file: IO[bytes], max_bytes: int | None = None) -> FileOutcome:
    """Check every message in a file, and then publish them in order.

    Raises the errors of `check_file`, and only before anything is published. Later errors are part of the outcome.
    """
    with ExitStack() as stack:
        result = FileOutcome(total=0)
        locations: Iterator[str] = iter(())

        def load() -> Iterator[RawMessage]:
            nonlocal locations
            spool, locations = _spool_messages(check_file(actor, target, file, max_bytes), stack)
            result.total = spool.count
            return (message.raw for message in spool)

        def record(outcome: PublishOutcome) -> None:
            location = next(locations, "").rstrip()
            result.counts[outcome.fate] += 1
            if outcome.fate is not PublishStatus.ROUTED and len(result.failures) < _MAX_LISTED_FAILURES:
                result.failures.append(f"{location}: {outcome.reason or f'The message was {outcome.fate}.'}")

        try:
            publish_messages(
                actor, target.broker, target.vhost, target.exchange, load, key=target.key, on_outcome=record
            )
        except ActionRefusedError as error:
            if not result.total:
                raise
            result.error = str(error)
            if first_unsent := next(locations, "").rstrip():
                result.failures.append(f"{first_unsent}: This message and all later ones were not sent.")
        return result


def _spool_messages(entries: Iterable[FileMessage], stack: ExitStack) -> tuple[Spool, IO[str]]:
    """Write the messages, and their locations one per line, to temporary files that `stack` closes."""
    try:
        with ExitStack() as files:
            spool = files.enter_context(Spool())
            locations = files.enter_context(tempfile.TemporaryFile("w+", encoding="utf-8"))
            for number, entry in enumerate(entries, 1):
                spool.add(PeekedMessage(number, entry.message))
                locations.write(f"{entry.location}\n")
            locations.seek(0)
            stack.push(files.pop_all())
    except OSError as error:
        raise ActionRefusedError(f"Warren can't write to its temporary directory: {error.strerror}.") from error
    return spool, locations
