"""Checks a file of messages, and publishes it in the foreground for `warren messages publish`."""

import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import IO

from brokers.core.text_encoding import FileError
from brokers.messages.files.outcome import FileOutcome
from brokers.messages.files.read import FileMessage, read_message_file
from brokers.messages.files.spool import Spool
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.sending.publishing.property_checks import check_message
from brokers.messages.sending.publishing.publisher import PublishOutcome, check_publish_target
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import ANY_QUEUE, Permission
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions.messages import publish_messages
from dashboard.messages.actions.replay_request import LONGEST_NAME, TOO_LONG
from dashboard.messages.actions.team_limit import fetch_team_reach


@dataclass(frozen=True, slots=True)
class PublishTarget:
    """Where to publish a file. If `key` is None, each message keeps its routing key."""

    broker: Broker
    vhost: str
    exchange: str
    key: str | None


@dataclass(frozen=True, slots=True)
class _SpooledMessages:
    spool: Spool

    def __iter__(self) -> Iterator[RawMessage]:
        return (message.raw for message in self.spool)


def check_file(
    actor: Actor, target: PublishTarget, file: IO[bytes], max_bytes: int | None = None
) -> Iterator[FileMessage]:
    """Yield a file's messages as they would be published. Requires the replay permission.

    Raises FileError if a message is invalid, and ActionRefusedError if the target is unavailable.
    """
    require_permission(actor.rights, Permission.REPLAY, target.broker, target.vhost, ANY_QUEUE)
    if any(len(name.encode()) > LONGEST_NAME for name in (target.exchange, target.key or "")):
        raise ActionRefusedError(TOO_LONG)
    with convert_broker_errors(actor.rights, target.broker):
        rules, frame_max = check_publish_target(target.broker, target.vhost, target.exchange)
        teams = actor.rights.get_team_limit(Permission.REPLAY, target.broker.pk, target.vhost)
        reach = fetch_team_reach(target.broker, target.vhost, teams)
    try:
        for entry in read_message_file(file, max_bytes):
            checked = check_message(entry.message, rules, frame_max)
            key = entry.message.routing_key if target.key is None else target.key.encode()
            obstacle = reach and reach.find_obstacle(target.exchange.encode(), key, checked.properties)
            if refusal := checked.refusal or obstacle:
                raise FileError(f"{entry.location}: {refusal}")
            yield replace(entry, message=replace(entry.message, routing_key=key, properties=checked.properties))
    except OSError as error:
        raise FileError(f"The file can't be read: {error.strerror}.") from error


def publish_file(actor: Actor, target: PublishTarget, file: IO[bytes], consent: Consent) -> FileOutcome:
    """Check every message in a file, and then publish them in order.

    Raises ConfirmationRequiredError and the errors of `check_file`, and only before anything is published. Later errors
    are part of the outcome.
    """
    with ExitStack() as stack:
        result = FileOutcome(total=0)
        locations: Iterator[str] = iter(())

        def load() -> Iterable[RawMessage]:
            nonlocal locations
            spool, locations = _spool_messages(check_file(actor, target, file), stack)
            result.total = spool.count
            return _SpooledMessages(spool)

        def record(outcome: PublishOutcome) -> None:
            result.record(next(locations, "").rstrip(), outcome.fate, outcome.reason)

        try:
            publish_messages(
                actor, target.broker, target.vhost, target.exchange, load, consent, key=target.key, on_outcome=record
            )
        except ActionRefusedError as error:
            if not result.total or isinstance(error, ConfirmationRequiredError):
                raise
            result.error = str(error)
            if first_unsent := next(locations, "").rstrip():
                result.record_first_unsent(first_unsent)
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
