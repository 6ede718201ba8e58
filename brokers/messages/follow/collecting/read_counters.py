"""Finds other readers in a queue's counters, which outlast a client that connects only briefly.

Warren stores each message before it acknowledges it, and never uses basic.get or automatic acks on the queue.
"""

from typing import Final

import msgspec
from django.db.models import Count, Max, Q

from brokers.core import clock
from brokers.jobs.models import LIVE, Job
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.store.safety_copies import get_removed_messages
from brokers.rabbitmq.management.structs import MessageStats

# Warren's acks are counted within this time, even with a statistics interval of a minute.
_COUNTED_WITHIN_MS: Final = 90_000
# "Get messages" in RabbitMQ's UI also counts as an empty get. Only a schedule or a high rate suggests a program.
SUSPECTED_POLLS: Final = 3
CERTAIN_POLLS: Final = 8
_GETS_PER_POLL: Final = 5
_SHORTEST_GAP_MS: Final = 10_000
_JITTER_MS: Final = 45_000


class Polling(msgspec.Struct, frozen=True):
    """A series of evenly spaced basic.get calls that found the queue empty."""

    count: int = 0
    last_ms: int = 0
    gap_ms: int = 0

    def add_empty_gets(self, gets: int, now_ms: int) -> Polling:
        gap_ms = now_ms - self.last_ms
        polls = gets // _GETS_PER_POLL + (abs(gap_ms) >= _SHORTEST_GAP_MS)
        if gets <= 0 or not polls:
            return self
        if not self.count:
            return Polling(polls, now_ms)
        is_on_schedule = abs(gap_ms - self.gap_ms) <= _JITTER_MS
        if not is_on_schedule and polls > 1:
            return Polling(polls, now_ms)
        return Polling(polls + (self.count if is_on_schedule else 1), now_ms, gap_ms)

    def is_suspected(self, now_ms: int) -> bool:
        return self.count >= SUSPECTED_POLLS and abs(now_ms - self.last_ms) <= self.gap_ms + _JITTER_MS


class ReadCounters(msgspec.Struct, frozen=True):
    """A queue's counters at the last check. This is stored, so a new field needs a default."""

    stats: MessageStats = MessageStats()
    # How many more acks may be Warren's own, for the archived messages up to this ID.
    expected_acks: int = 0
    last_message_id: int = 0
    polling: Polling = Polling()
    # How far each counter has fallen. A node's share is missing while the node is cut off, and then comes back.
    missing: dict[str, int] = msgspec.field(default_factory=dict)

    def count_change(self, name: str, stats: MessageStats) -> tuple[int, int]:
        """Return how much of a counter is new, and how much is still missing."""
        change = int(getattr(stats, name) or 0) - int(getattr(self.stats, name) or 0)
        missing = self.missing.get(name, 0)
        if change < 0:
            return 0, missing - change
        return (change - missing, 0) if change >= missing else (change, missing)


def compare_counters(row: CollectedQueue, stats: MessageStats) -> tuple[ReadCounters, bool]:
    """Return the counters to store, and whether another client has removed messages since the row's last check."""
    now_ms = clock.now_ms()
    before = msgspec.convert(row.read_counters or {}, ReadCounters)
    # Leave out a queue's rates.
    stats = msgspec.convert(msgspec.structs.asdict(stats), MessageStats)
    if stats == MessageStats():
        # Missing counters are unknown, and may come back.
        stats = before.stats
    if row.pk and not row.checked_ms:
        # The queue was never checked, so these reads can be months old.
        before = ReadCounters(stats)

    def count_new(name: str) -> int:
        return before.count_change(name, stats)[0]

    since_ms = min(row.checked_ms, now_ms) - _COUNTED_WITHIN_MS
    messages = get_removed_messages(row.broker_id, row.vhost, row.queue)
    stored = messages.filter(archived_ms__gte=since_ms).aggregate(
        new=Count("pk", filter=Q(pk__gt=before.last_message_id)),
        # Counting back from the previous check allows for a clock that has jumped since.
        recent=Count("pk", filter=Q(archived_ms__gte=since_ms if row.checked_ms else now_ms - _COUNTED_WITHIN_MS)),
        last_id=Max("pk", default=before.last_message_id),
    )
    expected_acks = before.expected_acks + stored["new"] - count_new("ack")
    has_other_acks = expected_acks < 0 and not _has_replay_read_queue(row, since_ms)
    if row.checked_ms:
        has_removed = has_other_acks or count_new("deliver_no_ack") > 0
    else:
        # A consumer that left before collecting began doesn't count.
        are_acks_of_gets = has_other_acks and count_new("get") >= -expected_acks
        has_removed = count_new("get") > 0 and (are_acks_of_gets or count_new("ack") > count_new("deliver"))
    if not row.checked_ms or not 0 <= expected_acks <= stored["recent"]:
        expected_acks = stored["recent"]
    # A peek that asks for more messages than there are ends with an empty get.
    polling = before.polling.add_empty_gets(count_new("get_empty") - count_new("get"), now_ms)
    missing = {name: count for name in stats.__struct_fields__ if (count := before.count_change(name, stats)[1])}
    counters = ReadCounters(stats, expected_acks, stored["last_id"], polling, missing)
    return counters, has_removed or count_new("get_no_ack") > 0


def _has_replay_read_queue(row: CollectedQueue, since_ms: int) -> bool:
    """A replay or deletion from the queue acknowledges messages without archiving them."""
    jobs = Job.objects.filter(source=build_queue_lock_key(row.broker_id, row.vhost, row.queue), kind=REPLAY)
    recent = jobs.filter(Q(state__in=LIVE) | Q(ended_ms__gte=since_ms))
    return any(not parse_replay_spec(job.params).from_archive for job in recent)
