"""Recognizes redeliveries of messages that Warren has already replayed or archived.

RabbitMQ redelivers a message if its ack was lost. A message counts as a redelivery only if it has the redelivered flag
and a connection has failed or a node has restarted. If a classic queue's node shuts down while its consumer on another
node stays up, RabbitMQ 4.3 loses that flag, so an ack that wasn't confirmed before a restart is enough.

Warren never resends a redelivery automatically. If the message has a message ID and its first delivery was confirmed,
Warren keeps a safety copy and acknowledges it. Otherwise a user must decide, because it could be a different message
with the same content.
"""

import math
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import reduce
from operator import or_
from typing import Final

from django.db.models import Q

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.identity import has_message_id
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import LoggedMessage, MessageOutcome, Repeat
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.ledger.state import load_state
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.store.safety_copies import get_removed_messages
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients
from brokers.registry.models import Broker

_IN_ARCHIVE: Final = "This message is already in the archive."
_SENT_FROM_ARCHIVE: Final = "This message, or an identical one, was already sent from the archive."
_MAY_BE_IN_ARCHIVE: Final = "This message may already be in the archive."
_WAS_IN_ARCHIVE: Final = "This message may have been archived before."
# A classic queue writes its acks in batches of about 2,048.
_MAX_LOST_ACKS: Final = 20_000
# It also writes them when it goes idle, so older acks are taken to be on disk.
_UNWRITTEN_MS: Final = 10 * clock.MINUTE_MS
# A quorum queue forgets only about 0.1 s, but Warren learns of a crash with its next poll.
_UNWRITTEN_QUORUM_MS: Final = clock.MINUTE_MS
_STOPS: Final = ("unreachable", "downtime", "node_down", "node_restarted")
_MAX_STOPS: Final = 20
_Period = tuple[int, int]
# In these states, the archive no longer has the content and no replay has sent it.
_CONTENT_LOST: Final = (Place.PUT_BACK, Place.DISCARDED)


@dataclass(frozen=True, slots=True)
class RedeliveryCheckResult:
    # What happened to the message earlier, or None if it is new.
    outcome: MessageOutcome | None = None
    note: str = ""
    repeat: Repeat = Repeat.NO
    # The message's (batch number, index in batch), if the current replay has read it before without removing it.
    line: tuple[int, int] | None = None


_NEW: Final = RedeliveryCheckResult()
_COMES_AGAIN: Final = RedeliveryCheckResult(MessageOutcome.SENT, ledger.REDELIVERED_NOTE, Repeat.REDELIVERED)


@dataclass(slots=True)
class RedeliveryTracker:
    """Recognizes messages that were already replayed, archived or read, by their digests."""

    # The messages that the current replay read earlier and did not remove from the queue.
    standing: defaultdict[bytes, deque[LoggedMessage]] = field(default_factory=lambda: defaultdict(deque))
    # The messages that were removed from the queue, but that the broker may redeliver.
    # Lists instead of deques, since there can be millions and an empty deque takes 760 bytes.
    left: dict[bytes, list[RedeliveryCheckResult]] = field(default_factory=dict)
    # A warning for each message that another replay may already have sent.
    doubted: dict[bytes, deque[str]] = field(default_factory=dict)
    # The digests in `left` that can come back without the redelivered flag.
    unflagged: set[bytes] = field(default_factory=set)

    def classify(self, message: Delivery, digest: bytes) -> RedeliveryCheckResult:
        """Classify a message as new, already handled or possibly sent."""
        if self.standing.get(digest):
            line = self.standing[digest].popleft()
            return RedeliveryCheckResult(line.outcome, line.entry.note, line.entry.repeat, (line.batch, line.place))
        if self.doubted.get(digest):
            return RedeliveryCheckResult(MessageOutcome.HELD, self.doubted[digest].popleft())
        if (message.redelivered or digest in self.unflagged) and self.left.get(digest):
            # Each removed message can come back only once. Any further ones are new, even with the same ID.
            earlier = self.left[digest].pop(0)
            if earlier.outcome is not MessageOutcome.DOUBT and has_message_id(message):
                return earlier
            note = _MAY_BE_IN_ARCHIVE if earlier.repeat is Repeat.IN_ARCHIVE else earlier.note
            return RedeliveryCheckResult(MessageOutcome.DOUBT, note, earlier.repeat)
        return _NEW

    @property
    def max_redeliveries(self) -> int:
        """The maximum number of extra messages that the replay may read because of redeliveries."""
        left = sum(one.repeat is Repeat.REDELIVERED for before in self.left.values() for one in before)
        return left + sum(len(lines) for lines in self.standing.values())

    def add_possible_redelivery(self, digest: bytes, verdict: RedeliveryCheckResult) -> None:
        """Remember a message that was removed from the queue, in case the broker redelivers it."""
        self.left.setdefault(digest, []).append(verdict)


def load_redelivery_tracker(
    broker: Broker,
    vhost: str,
    queue: str,
    job_id: int = 0,
    *,
    counted_ms: int | None = None,
    only_own: bool = False,
    is_quorum: bool = False,
    has_grown: bool = True,
) -> RedeliveryTracker:
    """Build a tracker that recognizes messages already replayed or archived from a queue.

    - `job_id` is the ID of the current replay.
    - `counted_ms` is the Unix time in milliseconds at which that replay measured the queue's length.
    - If `only_own` is true, only that replay's messages are tracked.
    - `has_grown` is whether the queue is longer than at `counted_ms`.
    """
    departed = RedeliveryTracker()
    restarted_ms = fetch_last_restart_ms(broker)
    jobs = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(broker.pk, vhost, queue)).order_by("pk")
    read_whole_ms = max((load_state(job.progress).read_whole_ms for job in jobs), default=0)
    if restarted_ms is not None and read_whole_ms > restarted_ms:
        # The whole queue has been read since the restart, so its redeliveries have been handled.
        restarted_ms = 0
    # Messages restored by a later restart are not part of the count, whichever replay sent them.
    later = counted_ms is not None and (restarted_ms is None or restarted_ms >= counted_ms)
    # Acks are written in order. A crash that lost an earlier job's acks has also restored all of this job's messages.
    until_ms = math.inf if has_grown or counted_ms is None else counted_ms
    # Acks that reached the broker in these periods may not have reached its disk.
    unwritten_ms = _UNWRITTEN_QUORUM_MS if is_quorum else _UNWRITTEN_MS
    stops = [at_ms for at_ms in _list_stops(broker, restarted_ms) if read_whole_ms <= at_ms < until_ms]
    periods = [(at_ms - unwritten_ms, at_ms) for at_ms in stops]
    for job in jobs:
        spec = parse_replay_spec(job.params)
        if spec.undo_of and job.counts.get("put_back"):
            _forget_messages_put_back(departed, job)
        if spec.from_archive or (only_own and job.pk != job_id):
            continue  # messages sent through the archive are tracked by their archive rows
        own_periods = [(0, clock.now_ms() if restarted_ms is None else restarted_ms)]
        for line in _iter_redeliverable_messages(job, own_periods if job.pk == job_id else periods):
            departed.add_possible_redelivery(
                line.entry.digest, _COMES_AGAIN if later or job.pk == job_id else _build_already_sent_result(job)
            )
    if not is_quorum:
        departed.unflagged = _load_unacked_digests(broker, vhost, queue, restarted_ms)
        departed.unflagged.update(_iter_unacked_digests(jobs, restarted_ms))
    for line in ledger.iter_logged_messages(job_id, ledger.STANDS):
        departed.standing[line.entry.digest].append(line)
    if not only_own:
        departed.doubted = load_possibly_sent_messages(broker, vhost, queue, job_id)
        for digest, verdict in _classify_archived_messages(broker, vhost, queue, periods, later=later):
            departed.add_possible_redelivery(digest, verdict)
    return departed


def load_recent_departures(
    broker: Broker, vhost: str, queue: str, drained_ms: int, restarted_ms: int
) -> RedeliveryTracker:
    """Build a tracker for a locked queue that was emptied at `drained_ms`. Its cost doesn't grow with the archive.

    Only an interruption or a restart since then can have brought messages back.
    """
    departed = RedeliveryTracker()
    if restarted_ms < drained_ms:
        restarted_ms = 0
    jobs = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(broker.pk, vhost, queue))
    recent = jobs.exclude(ended_ms__lt=drained_ms - (clock.DAY_MS if restarted_ms else 0))
    has_read_queue = False
    for job in recent.order_by("pk"):
        spec = parse_replay_spec(job.params)
        if spec.is_put_back:
            _forget_messages_put_back(departed, job)
        elif not spec.from_archive:
            has_read_queue = True
            for line in _iter_redeliverable_messages(job, [(0, restarted_ms)]):
                departed.add_possible_redelivery(line.entry.digest, _build_already_sent_result(job))
    if has_read_queue:
        departed.doubted = load_possibly_sent_messages(broker, vhost, queue)
    rows = get_removed_messages(broker.pk, vhost, queue).values_list("digest", "place")
    found = list(rows.filter(acknowledged=False, read_since=True))
    if restarted_ms:
        departed.unflagged = _load_unacked_digests(broker, vhost, queue, restarted_ms)
        found += rows.filter(acknowledged=True, archived_ms__lte=restarted_ms).order_by("-archived_ms")[:_MAX_LOST_ACKS]
    for digest, place in found:
        if place != Place.COPY:
            departed.add_possible_redelivery(bytes(digest), _classify_archived_message(place, later=False))
    return departed


def _load_unacked_digests(broker: Broker, vhost: str, queue: str, restarted_ms: int | None) -> set[bytes]:
    """Return the archived messages whose acks weren't confirmed before a restart."""
    rows = get_removed_messages(broker.pk, vhost, queue).filter(acknowledged=False)
    rows = rows if restarted_ms is None else rows.filter(archived_ms__lte=restarted_ms)
    return set(map(bytes, rows.values_list("digest", flat=True)))


def _iter_unacked_digests(jobs: Iterable[Job], restarted_ms: int | None) -> Iterator[bytes]:
    """Yield the replayed messages whose acks weren't confirmed before a restart."""
    before_restart = Q() if restarted_ms is None else Q(written_ms__lte=restarted_ms)
    for job in jobs:
        first_unacked = load_state(job.progress).first_unacked_batch
        if first_unacked is not None:
            lines = ledger.iter_logged_messages(job.pk, ledger.LEFT, before_restart & Q(number__gte=first_unacked))
            yield from (line.entry.digest for line in lines)


def _forget_messages_put_back(departed: RedeliveryTracker, job: Job) -> None:
    """A user returned these messages to the queue, so they are not redeliveries, although they look the same."""
    if not departed.left:
        return
    for line in ledger.iter_logged_messages(job.pk, {MessageOutcome.SENT}):
        if line.entry.is_unchanged and (earlier := departed.left.get(line.entry.digest)):
            earlier.pop()


def load_possibly_sent_messages(
    broker: Broker, vhost: str, queue: str, job_id: int = 0, undo_of: int | None = None
) -> dict[bytes, deque[str]]:
    """Return the messages that earlier replays of this queue may already have sent.

    The result maps each message's digest to warnings that name those replays. With `undo_of`, it covers that job's
    undo copies instead of the queue and its archive.
    """
    doubts: dict[bytes, deque[str]] = {}
    jobs = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(broker.pk, vhost, queue), counts__in_doubt__gt=0)
    for other, params in jobs.exclude(pk=job_id).order_by("pk").values_list("pk", "params"):
        if params.get("undo_of") != undo_of:
            continue
        why = f"Replay {other} may have sent this message. Resolve it on that replay's page first."
        for line in ledger.iter_logged_messages(other, {MessageOutcome.DOUBT}):
            doubts.setdefault(line.entry.digest, deque()).append(why)
    return doubts


def fetch_last_restart_ms(broker: Broker) -> int | None:
    """Return the time of the latest node restart in the cluster, in Unix milliseconds.

    The time is computed from Warren's clock and the nodes' uptimes, so it can be a few seconds later than the actual
    restart. Return None if a node is down or the uptimes are unavailable.
    """
    client = get_http_clients(broker).patient
    try:
        nodes = Management(client.endpoint, client=client).list_nodes()
    except BrokerError:
        return None
    uptimes = [node.uptime for node in nodes if node.running and node.uptime is not None]
    return clock.now_ms() - min(uptimes) if uptimes and len(uptimes) == len(nodes) else None


def _list_stops(broker: Broker, restarted_ms: int | None) -> list[int]:
    """Return the times at which a node may have just crashed."""
    if restarted_ms == 0:
        return []
    last_ms = clock.now_ms() if restarted_ms is None else restarted_ms
    # A node can have stopped long before it started again, and more than once.
    stops = BrokerEvent.objects.filter(broker=broker, kind__in=_STOPS, at_ms__lt=last_ms).order_by("-at_ms")
    return [last_ms, *stops.values_list("at_ms", flat=True)[:_MAX_STOPS]]


def _match_periods(field: str, periods: Sequence[_Period]) -> Q:
    return reduce(or_, (Q((f"{field}__range", period)) for period in periods), Q(pk__in=()))


def _iter_redeliverable_messages(job: Job, periods: Sequence[_Period]) -> Iterator[LoggedMessage]:
    """Yield a replay's messages that the broker may redeliver because their acks may have been lost."""
    batches = _match_periods("settled_ms", periods)
    first_unacked = load_state(job.progress).first_unacked_batch
    if first_unacked is not None:
        batches |= Q(number__gte=first_unacked)
    return ledger.iter_logged_messages(job.pk, ledger.LEFT, batches)


def _classify_archived_messages(
    broker: Broker, vhost: str, queue: str, periods: Sequence[_Period], *, later: bool
) -> Iterator[tuple[bytes, RedeliveryCheckResult]]:
    """Yield the messages that the broker may redeliver. With `later`, it may have restarted during this replay."""
    rows = ArchivedMessage.objects.filter(broker=broker, vhost=vhost, queue=queue).exclude(place=Place.COPY)
    rows = rows.filter(Q(acknowledged=False) | _match_periods("archived_ms", periods))
    for digest, place in rows.values_list("digest", "place").iterator():
        yield bytes(digest), _classify_archived_message(place, later=later)


def _classify_archived_message(place: str, *, later: bool) -> RedeliveryCheckResult:
    if place in _CONTENT_LOST and later:
        return RedeliveryCheckResult(MessageOutcome.DOUBT, ledger.REDELIVERED_NOTE, Repeat.REDELIVERED)
    if place in _CONTENT_LOST:
        return RedeliveryCheckResult(MessageOutcome.DOUBT, _WAS_IN_ARCHIVE, Repeat.HANDLED_EARLIER)
    if later:
        return _COMES_AGAIN
    if place == Place.REPLAYED:
        return RedeliveryCheckResult(MessageOutcome.SENT_BEFORE, _SENT_FROM_ARCHIVE, Repeat.HANDLED_EARLIER)
    return RedeliveryCheckResult(MessageOutcome.SENT_BEFORE, _IN_ARCHIVE, Repeat.IN_ARCHIVE)


def _build_already_sent_result(job: Job) -> RedeliveryCheckResult:
    note = f"Replay {job.pk} already sent this message or an identical one."
    return RedeliveryCheckResult(MessageOutcome.SENT_BEFORE, note, Repeat.HANDLED_EARLIER)
