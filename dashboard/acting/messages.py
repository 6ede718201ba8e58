"""Actions on a queue's messages: peek, archive, export, put back, publish.

Pages, API and command line share these functions. Each is one entry in the audit log, and what RabbitMQ or the look
plan refuses, or a broker that fails, raises ActRefusedError with a sentence.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from django.db.models import QuerySet

from brokers.jobs.models import LIVE, Job
from brokers.messages import inbox
from brokers.messages import publish as publishing
from brokers.messages import scan as scanning
from brokers.messages.errors import DiskFullError
from brokers.messages.export import ExportReport
from brokers.messages.export import export as exporting
from brokers.messages.look import LookRefusedError, LookReport, plan_look
from brokers.messages.look import look as looking
from brokers.messages.look_plan import QueueFacts, WayToLook
from brokers.messages.models import FailureGroup, InboxLetter
from brokers.messages.publish import Fate, PublishOutcome
from brokers.messages.queue_limits import QueueFullError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.replay.replay_job import source_of
from brokers.messages.spool import Spool
from brokers.messages.streams import Start
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Act, Actor, ActRefusedError, act
from dashboard.accounts.guards import require_power
from dashboard.accounts.rights import Power
from dashboard.acting import failures
from dashboard.acting.replay_request import LONGEST_NAME, TOO_LONG
from dashboard.confirmations.preview import describe_messages


def plan(
    actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int, *, raise_limit: bool = False
) -> tuple[QueueFacts, WayToLook]:
    """Return how a queue can be peeked at. No act: nothing is read. Requires the peek permission."""
    require_power(actor.rights, Power.LOOK, broker, vhost)
    with failures.as_refusal(actor.rights, broker):
        return plan_look(broker, vhost, queue, max_count, raise_limit=raise_limit)


def look(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    offset: Start = None,
    *,
    raise_limit: bool = False,
) -> LookReport:
    """Read the first letters of a queue and return them. Requires the peek permission. Raises RefusedError."""
    with _act(actor, "look", Power.LOOK, broker, vhost, queue, letters=max_count) as done:
        report = looking(broker, vhost, queue, max_count, offset, by_whom=actor.who, raise_limit=raise_limit)
        done.sentence = _read(report.count, report.taken)
    return report


def scan(
    actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int, which: scanning.WantedLetters
) -> scanning.Scan:
    """Peek at messages and group the wanted ones by cause. Requires the peek permission."""
    with _act(actor, "look", Power.LOOK, broker, vhost, queue, letters=max_count) as done:
        # On 4.3 the messages of a quorum queue can go back only behind a policy: the page says so beside the button.
        report = scanning.scan(broker, vhost, queue, max_count, which=which, by_whom=actor.who, raise_limit=True)
        done.sentence = _read(report.looked.count, report.looked.taken)
    return report


def take(
    actor: Actor, broker: Broker, vhost: str, queue: str, max_count: int, *, at_most_s: float | None = None
) -> inbox.TakenLetters:
    """Take the first letters of a queue into the archive. Requires the peek permission."""
    with _act(actor, "take", Power.LOOK, broker, vhost, queue, letters=max_count) as done:
        refuse_while_replayed(broker, vhost, queue)
        taken = inbox.take(broker, vhost, queue, max_count, actor.who, at_most_s=at_most_s)
        done.sentence = f"Archived {describe_messages(len(taken.ids))}."
    return taken


def export(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    spool: Spool,
    *,
    offset: Start = None,
    take: bool = False,
) -> ExportReport:
    """Read messages into a spool. `take` archives those that can't be requeued. Requires the peek permission."""
    with _act(actor, "export", Power.LOOK, broker, vhost, queue, take=take or None) as done:
        if take:
            refuse_while_replayed(broker, vhost, queue)
        report = exporting(broker, vhost, queue, max_count, spool, actor.who, offset=offset, take=take)
        done.sentence = _read(report.read, report.taken)
    return report


def put_back(actor: Actor, broker: Broker, vhost: str, queue: str, letters: QuerySet[InboxLetter]) -> int:
    """Publish messages of the archive to their queue again; return how many. Requires the replay permission."""
    with _act(actor, "put_back", Power.REPLAY, broker, vhost, queue) as done:
        letters = inbox.letters_of(broker, vhost, queue) & letters
        chosen = letters.count()
        back = inbox.put_back(broker, vhost, queue, letters)
        done.sentence = f"Put {describe_messages(back)} back in the queue."
        if back < chosen:
            why = letters.exclude(note="").values_list("note", flat=True).first() or ""
            raise ActRefusedError(
                f"{chosen - back:,} of {describe_messages(chosen)} stayed in the archive. {why}".strip()
            )
    return back


def describe_group(actor: Actor, broker: Broker, group: FailureGroup, note: str, *, silenced: bool) -> None:
    """Store a note on a failure group, and whether it is silenced. Requires the peek permission."""
    with _act(actor, "describe_group", Power.LOOK, broker, group.vhost, group.queue, group=group.title) as done:
        group.note, group.silenced = note, silenced
        group.save(update_fields=["note", "silenced"])
        done.sentence = f"{'Silenced' if silenced else 'Not silenced'}. Note: {note or 'none'}"


def publish(
    actor: Actor,
    broker: Broker,
    vhost: str,
    exchange: str,
    letters: Iterable[Letter],
    *,
    key: str | None = None,
    on_outcome: Callable[[PublishOutcome], None] | None = None,
) -> Counter[Fate]:
    """Publish messages, and count what became of them; `on_outcome` hears it of each. Requires the replay permission.

    Where the broker fails in the middle, `on_outcome` has heard of every message that was sent. Users who don't see
    the whole broker don't get its own sentences.
    """
    sees_all_vhosts = actor.rights.sees_whole(broker.pk)
    if any(len(name.encode()) > LONGEST_NAME for name in (exchange, key or "")):
        raise ActRefusedError(TOO_LONG)
    counts: Counter[Fate] = Counter()
    try:
        # The default exchange sends to the queue that the key names.
        subject = exchange or key or "(default exchange)"
        with _act(actor, "publish", Power.REPLAY, broker, vhost, subject, exchange=exchange or None, key=key) as done:
            try:
                for outcome in publishing.publish(broker, vhost, exchange, letters, key=key):
                    counts[outcome.fate] += 1
                    if on_outcome is not None:
                        on_outcome(outcome if sees_all_vhosts or not outcome.by_broker else replace(outcome, reason=""))
            except BrokerError as error:
                # For the audit log.
                error.sentence += _before(counts)
                raise
            done.sentence = f"{_counted(counts) or 'Nothing'}."
    except ActRefusedError as error:
        if sees_all_vhosts:
            raise
        # They are not told the broker's own sentence.
        raise ActRefusedError(f"{error}{_before(counts)}") from error.__cause__
    return counts


def refuse_while_replayed(broker: Broker, vhost: str, queue: str) -> None:
    """Raise ActRefusedError while a replay of the queue has not ended.

    It counts on the messages that were there at its start, and would send later ones in the place of those that left.
    """
    job = Job.objects.filter(source=source_of(broker.pk, vhost, queue), state__in=LIVE).first()
    if job is not None:
        raise ActRefusedError(f"Replay {job.pk} is still using this queue. Cancel the replay, or wait for it to end.")


@contextmanager
def _act(
    actor: Actor, verb: str, power: Power, broker: Broker, vhost: str, subject: str, **details: object
) -> Iterator[Act]:
    """Run an audited act on a queue or exchange. Raises RefusedError and ActRefusedError."""
    action, intent = f"letters.{verb}", {name: value for name, value in details.items() if value is not None}
    with (
        # Outside of the act, so that the trail says *failed*: something may have been done before the error.
        failures.as_refusal(actor.rights, broker),
        act(actor, action, needs=None, power=power, broker=broker, vhost=vhost, subject=subject, intent=intent) as done,
    ):
        try:
            yield done
        except (LookRefusedError, QueueBusyError, QueueFullError, DiskFullError) as error:
            raise ActRefusedError(f"{error.sentence} {error.remedy}".strip()) from error


def _before(counts: Counter[Fate]) -> str:
    return f" Before the error: {_counted(counts)}." if counts.total() > 1 else ""


def _counted(counts: Counter[Fate]) -> str:
    return ", ".join(f"{count:,} {fate}" for fate, count in counts.items())


def _read(count: int, taken: int) -> str:
    into = f" and archived {taken:,} of them" if taken else ""
    return f"Read {describe_messages(count)}{into}."
