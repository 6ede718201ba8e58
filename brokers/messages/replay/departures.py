"""Letters that left a queue by Warren, and may stand in it again.

A broker that is killed forgets acknowledgements, however old they are, and one whose connection broke may never have
heard the last ones. So there is one rule for every letter that is read: what a ledger of its queue has as published is
never sent again. If it was confirmed and has a message ID, it is the same message, and the queue may forget it. Else it
may be an exact copy, and a person decides.

A letter that nobody was given before is new. So is everything where no connection broke and no node was restarted
since.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from django.db.models import Q

from brokers.jobs.models import Job
from brokers.leases import now_ms
from brokers.messages.models import InboxLetter, Place
from brokers.messages.replay import ledger
from brokers.messages.replay.ledger import LedgerLine, LetterOutcome
from brokers.messages.replay.replay_job import source_of
from brokers.messages.replay.spec import REPLAY
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import raw_text
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import http_clients
from brokers.registry.models import Broker

# The note on a message that this replay may already have sent. Ledgers store it and match it by text: don't reword it.
CAME_AGAIN: Final = "It may have been sent before: its queue gave it back after a connection or a broker had failed."
_IN_INBOX: Final = "This message is already in the archive."
_SENT_FROM_INBOX: Final = "This message, or an identical one, was already sent from the archive."
_MAY_BE_IN_INBOX: Final = "This message may already be in the archive."
_WAS_IN_INBOX: Final = "This message may have been archived before."
# Of letters there the inbox has no content, and no replay has sent it.
_CONTENT_LOST: Final = (Place.PUT_BACK, Place.DISCARDED)


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a letter is. `outcome` None: a new one, to be sent.

    `line`: the replay's own ledger has it there. Else SENT means that this replay sent it, and that only the
    acknowledgement got lost.
    """

    outcome: LetterOutcome | None = None
    note: str = ""
    line: tuple[int, int] | None = None


_NEW: Final = Verdict()
_COMES_AGAIN: Final = Verdict(LetterOutcome.SENT, CAME_AGAIN)


@dataclass(slots=True)
class Departures:
    """Judges letters as they are read. All is by digest, so that exact copies are counted.

    `standing`: lines of the replay's own ledger whose letters never left. `left`: letters that left, with what to say
    of one that comes again. `doubted`: those that somebody has to decide on, each with the reason.
    """

    standing: defaultdict[bytes, deque[LedgerLine]] = field(default_factory=lambda: defaultdict(deque))
    # Lists, since there can be millions, and an empty deque has 760 bytes.
    left: dict[bytes, list[Verdict]] = field(default_factory=dict)
    doubted: dict[bytes, deque[str]] = field(default_factory=dict)

    def judge(self, letter: Delivery, digest: bytes) -> Verdict:
        """Return what a letter is."""
        if self.standing.get(digest):
            line = self.standing[digest].popleft()
            return Verdict(line.outcome, line.entry.note, (line.page, line.place))
        if self.doubted.get(digest):
            return Verdict(LetterOutcome.HELD, self.doubted[digest].popleft())
        if letter.redelivered and self.left.get(digest):
            before = self.left[digest]
            if before[0].outcome is not LetterOutcome.DOUBT and _has_id(letter):
                return before[0]
            note = before.pop(0).note
            return Verdict(LetterOutcome.DOUBT, _MAY_BE_IN_INBOX if note == _IN_INBOX else note)
        return _NEW

    @property
    def again(self) -> int:
        """How many letters may stand in the queue beside those that were there at the replay's start."""
        left = sum(len(before) for before in self.left.values() if before[0].note == CAME_AGAIN)
        return left + sum(len(lines) for lines in self.standing.values())

    def add(self, digest: bytes, verdict: Verdict) -> None:
        """Note a letter that left, and may come again."""
        self.left.setdefault(digest, []).append(verdict)


def departures(
    broker: Broker, vhost: str, queue: str, job_id: int = 0, *, counted_ms: int | None = None, only_own: bool = False
) -> Departures:
    """Return what the ledgers and the inbox know of a queue's letters.

    `job_id`: the replay that reads the queue; `counted_ms`: when an earlier pass of it counted the letters, if one did.
    `only_own`: it sends or deletes just what earlier ones have in doubt.
    """
    departed = Departures()
    restarted_ms = last_restart(broker)
    jobs = Job.objects.filter(kind=REPLAY, source=source_of(broker.pk, vhost, queue)).order_by("pk")
    if restarted_ms is not None and any(job.progress.get("read_whole_ms", 0) > restarted_ms for job in jobs):
        # The whole queue was read since: whatever that restart gave back has been dealt with.
        restarted_ms = 0
    # What a restart since then gave back was not counted, whoever had sent it.
    later = counted_ms is not None and (restarted_ms is None or restarted_ms >= counted_ms)
    for job in jobs:
        if job.params.get("inbox") or (only_own and job.pk != job_id):
            continue  # of a letter that went to the inbox first, its row there tells
        for line in _may_come_again(job, restarted_ms):
            departed.add(line.entry.digest, _COMES_AGAIN if later or job.pk == job_id else _sent_by(job))
    for line in ledger.lines(job_id, ledger.STANDS):
        departed.standing[line.entry.digest].append(line)
    if not only_own:
        departed.doubted = open_doubts(broker, vhost, queue, job_id)
        for digest, verdict in _taken(broker, vhost, queue, restarted_ms, later=later):
            departed.add(digest, verdict)
    return departed


def open_doubts(broker: Broker, vhost: str, queue: str, job_id: int = 0) -> dict[bytes, deque[str]]:
    """Return the letters of a queue that other replays than `job_id` may have sent, by digest, each with the reason."""
    doubts: dict[bytes, deque[str]] = {}
    jobs = Job.objects.filter(kind=REPLAY, source=source_of(broker.pk, vhost, queue), counts__in_doubt__gt=0)
    for other in jobs.exclude(pk=job_id).order_by("pk").values_list("pk", flat=True):
        why = f"Replay {other} may have sent this message. Resolve it on that replay's page first."
        for line in ledger.lines(other, {LetterOutcome.DOUBT}):
            doubts.setdefault(line.entry.digest, deque()).append(why)
    return doubts


def last_restart(broker: Broker) -> int | None:
    """Return when the last of a broker's nodes started, by our clock (Unix milliseconds), or some seconds later.

    None where a node is down, and where the broker doesn't tell.
    """
    client = http_clients(broker).patient
    try:
        nodes = Management(client.endpoint, client=client).nodes()
    except BrokerError:
        return None
    uptimes = [node.uptime for node in nodes if node.running and node.uptime is not None]
    return now_ms() - min(uptimes) if uptimes and len(uptimes) == len(nodes) else None


def _may_come_again(job: Job, restarted_ms: int | None) -> Iterator[LedgerLine]:
    """Return the letters that left by a replay, and whose acknowledgement the broker has not heard, or may forget.

    A replay that 0.1.0 ended does not say what was heard, and had waited for its acknowledgements.
    """
    pages = Q()
    if restarted_ms is not None:
        pages = Q(settled_ms__lte=restarted_ms)
        if "heard" in job.progress:
            pages |= Q(number__gte=int(job.progress["heard"]))
    return ledger.lines(job.pk, ledger.LEFT, pages)


def _taken(
    broker: Broker, vhost: str, queue: str, restarted_ms: int | None, *, later: bool
) -> Iterator[tuple[bytes, Verdict]]:
    """Return the letters that left for the inbox, and may come again; `later`: after the replay had counted."""
    rows = InboxLetter.objects.filter(broker=broker, vhost=vhost, queue=queue)
    if restarted_ms is not None:
        rows = rows.filter(Q(acknowledged=False) | Q(taken_ms__lte=restarted_ms))
    for digest, place in rows.values_list("digest", "place").iterator():
        if place in _CONTENT_LOST:
            verdict = Verdict(LetterOutcome.DOUBT, CAME_AGAIN if later else _WAS_IN_INBOX)
        elif later:
            verdict = _COMES_AGAIN
        else:
            verdict = Verdict(LetterOutcome.SENT_BEFORE, _SENT_FROM_INBOX if place == Place.REPLAYED else _IN_INBOX)
        yield bytes(digest), verdict


def _sent_by(job: Job) -> Verdict:
    return Verdict(LetterOutcome.SENT_BEFORE, f"Replay {job.pk} already sent this message or an identical one.")


def _has_id(letter: Delivery) -> bool:
    try:
        return bool(raw_text(letter.properties, "message_id"))
    except CodecError:
        return False
