"""One pass of a replay over its queue: count the letters, move them, and account for those that are missing."""

from __future__ import annotations

import math
import time

from brokers.jobs.running_job import RunningJob, Stop
from brokers.leases import now_ms
from brokers.messages import facts, look, unacked
from brokers.messages.errors import ReplayError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.replay import dead_lettered_again, ledger
from brokers.messages.replay.departures import CAME_AGAIN, Departures, departures, last_restart
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.mover import PASS_AT_MOST_S, Mover, PassLimits
from brokers.messages.replay.pace import Pace
from brokers.messages.replay.queue_source import QueueSource, lock_source
from brokers.messages.replay.replay_pass import ReplayPass, refuse_alarm
from brokers.messages.replay.spec import Spec
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import lost
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.connections import amqp_address
from brokers.registry.models import Broker

_COUNTING_S = 3.0
# So long a classic queue is waited for that has not written its letters.
IDLE_WITHIN_S = 10.0
# So long letters are waited for that a queue has and does not send.
_HELD_AT_MOST_S = 75.0
_ASKED_AGAIN_AFTER_S = 2.0


class QueuePass(ReplayPass):
    """Sends letters of a queue."""

    def __init__(self, running: RunningJob, spec: Spec, source: Broker, target: Broker, pace: Pace) -> None:
        super().__init__(running, spec, source, target, pace)
        # A pass has returned letters since somebody started the replay, or let it go on.
        self._has_read = False
        # When a connection broke last: the broker may take a while to notice, and holds its letters until then.
        self._broke_at = -math.inf
        self._began_at = time.monotonic()
        # When the present pass began, and whether all nodes ran then.
        self._pass_began_ms, self._all_ran = now_ms(), False
        # When the pass that runs began, the queue had heard every acknowledgement of those before it.
        self._all_heard = True
        self._missing = 0
        # Letters in doubt that were taken for ones that came again.
        self._copies = 0
        self._reasons: list[str] = []

    def why_missing(self) -> str:
        """Say how many letters nobody can account for, and what is known of them; empty where there is none."""
        if self._missing <= 0:
            return ""
        letters, were, are = f"{self._missing:,} messages are", "they were", "are"
        if self._missing == 1:
            letters, were, are = "1 message is", "it was", "is"
        sentence = f"{letters} missing: {were} in the queue when the replay started, but {are} no longer there"
        if self._copies:
            # Nobody can tell a letter that came again from one that looks the same and was never sent.
            sentence = f"Up to {sentence}, or {are} among the messages in doubt"
        return " ".join(["", f"{sentence}.", *self._reasons])

    def run(self) -> bool:
        """Run one pass; tell whether all is done."""
        running, spec, job = self.running, self.spec, self.running.job
        refuse_alarm(self.target)
        self._read_routes()
        passes, highest_count = int(running.progress.get("passes", 0)), ledger.highest_count(job.pk)
        self.note({"passes": passes + 1, "heard": running.progress.get("heard", 0)})
        source: QueueSource | None = None
        try:
            with (
                lock_source(
                    self.source,
                    spec.vhost,
                    spec.queue,
                    job_id=job.pk,
                    by_whom=job.by_whom,
                    # Each pass may have returned letters once more, also one whose worker was killed.
                    highest_count=None if highest_count is None else highest_count + passes,
                    archives=spec.target.kind == "inbox",
                ) as source,
                connect(amqp_address(self.source, spec.vhost, source.info.node), f"{self._name}, reading") as reading,
                connect(amqp_address(self.target, self.target_vhost), f"{self._name}, publishing") as publishing,
            ):
                if self._has_read and not spec.select.all and source.spends_last_return:
                    raise ReplayError(
                        f"Each pass requeues the other messages in {spec.queue}, and they have only one redelivery "
                        "left. Start the replay again without a rate limit, so that it needs only one pass."
                    )
                self._has_read = True
                return self._pass(source, reading, publishing)
        except BrokerError:
            self._broke_at = time.monotonic()
            raise
        finally:
            if self._missing and source is not None:
                self._missing = max(0, self._missing - source.hold.rescued)
                running.save(counts={"missing": self._missing})
            self._count_archived(0 if source is None else source.hold.rescued + source.stored)

    def _count_archived(self, at_limit: int) -> None:
        """Update `to_inbox`. `at_limit`: messages that this pass stored because their return would destroy them."""
        running = self.running
        if self.spec.target.kind == "inbox":
            running.save(progress={"at_limit": running.progress.get("at_limit", 0) + at_limit})
            count = ledger.count_archived(running.job.pk, running.progress)
        else:
            count = running.counts.get("to_inbox", 0) + at_limit
        if count:
            running.save(counts={"to_inbox": count})

    def _pass(self, source: QueueSource, reading: Connection, publishing: Connection) -> bool:
        running, spec, job_id = self.running, self.spec, self.running.job.pk
        self._pass_began_ms, self._all_ran = now_ms(), last_restart(self.source) is not None
        counted_ms = running.progress.get("counted_ms", running.job.started_ms) if "there" in running.progress else None
        if "there" not in running.progress:
            at_start = self._count_once_written(source, reading)
            total = at_start if spec.first is None or not spec.select.all else min(at_start, spec.first)
            held = self._held_at_start(source, at_start)
            self.note({"total": total, "there": at_start, "counted_ms": now_ms(), "held_at_start": held})
        at_start, total = running.progress["there"], running.progress["total"]
        written = sum(line.entry.note != CAME_AGAIN for line in ledger.lines(job_id))
        # With a choice, all that were there have to be read.
        to_come = (total if spec.select.all else at_start) - written
        canary = bool(spec.canary) and not running.job.confirmed
        to_send = min(to_come, (spec.first or at_start) - written)
        if canary:
            to_send = min(to_send, spec.canary - written)
        # Letters are held for some minutes only: those of a slow replay are read as they may go.
        at_once = min(to_send, self.pace.within(PASS_AT_MOST_S / 2))
        departed = departures(
            self.source, spec.vhost, spec.queue, job_id, counted_ms=counted_ms, only_own=spec.settles is not None
        )
        to_read = (at_once if spec.select.all else to_come) + departed.again
        source.open(reading, to_read, self._refuse_restart)
        limits = PassLimits(max(0, at_once), spec.stop_after, reads_all=departed.again > 0)
        self._all_heard = running.progress.get("heard", 0) == ledger.next_number(job_id)
        broke_lately = time.monotonic() - max(self._broke_at, self._began_at) < _HELD_AT_MOST_S
        mover = self._drive(source, (reading, publishing), departed, total, limits)
        self._stop_after(mover)
        if mover.too_long and not source.read_count:
            raise QueueBusyError(
                f"{spec.queue} is not delivering messages. Another consumer may have exclusive access."
            )
        if not broke_lately and not mover.too_long:
            # What a broken connection had held was in the queue again, and was read.
            self._note_heard()
        if mover.too_long or at_once <= mover.taken < to_send:
            return not mover.examined
        has_enough = mover.taken >= to_send and not limits.reads_all
        if not has_enough and source.read_count < to_read and self._has_more(source, reading):
            return False
        if mover.counts[LetterOutcome.SENT] and mover.sent_at is not None:
            came_back = dead_lettered_again.count(reading, source, spec.token, source.kept, mover.sent_at)
            counts = {} if came_back is None else {"came_back": came_back}
            # Some of those that were there may have been read and returned just now.
            least = max(source.kept, running.counts["left"])
            running.save(counts=counts | {"left": left_in(reading, spec.queue.encode(), least)})
        if canary and written + mover.taken >= spec.canary and spec.canary < min(total, spec.first or total):
            running.need_yes(dead_lettered_again.question(running.counts))
        self._copies = running.counts["total"] - total
        newly_held = max(0, self._count_held(source, reading) - running.progress.get("held_at_start", 0))
        return self._account_for(source, to_come - mover.examined - newly_held if mover.taken < at_once else 0)

    def _held_at_start(self, source: QueueSource, ready: int) -> int:
        info = source.info
        return unacked.held_by_consumers(
            self.source, self.spec.vhost, source.queue, info.record, ready, info.facts.consumers
        )

    def _count_held(self, source: QueueSource, reading: Connection) -> int:
        """Count and save how many messages consumers hold, now that the replay holds none."""
        at_start, end = self.running.progress.get("held_at_start", 0), time.monotonic() + unacked.STATS_LAG_S
        ready, consumers = look.count(reading, source.queue)
        held = 0
        while consumers or at_start:
            held = unacked.unacked_in(facts.read_queue(self.source, self.spec.vhost, source.queue, 0).record, ready)
            # A higher count may still include what the replay itself held.
            if held <= at_start or time.monotonic() > end:
                break
            self._rest(_ASKED_AGAIN_AFTER_S / 2, reading)
        if held:
            self.running.save(counts={"held_by_consumers": held})
        return held

    def _drive(
        self,
        source: QueueSource,
        connections: tuple[Connection, Connection],
        departed: Departures,
        total: int,
        limits: PassLimits,
    ) -> Mover:
        """Move letters, and note what that left in the queue. Raises Stop, ReplayError and BrokerError."""
        try:
            mover = self._move(source, connections, departed, total, limits)
        except BrokerError:
            # All that was held is on its way back, and nobody can count it yet.
            source.note_return(None)
            raise
        except Stop:
            self._count_left(source, connections[0])
            raise
        self._refuse_restart()
        self._count_left(source, connections[0])
        return mover

    def _refuse_restart(self) -> None:
        """Raise UnreachableError where a node has started since the pass began.

        Its queues ignore acknowledgements for letters of before, and give them out again, while a connection to another
        node stays open.
        """
        restarted_ms = last_restart(self.source)
        if (restarted_ms or 0) > self._pass_began_ms or (restarted_ms is None and self._all_ran):
            raise lost(self.source.name, "a node was restarted")

    def _count_left(self, source: QueueSource, reading: Connection) -> None:
        """Count what the queue has after letters went back in order: it has heard of all that left it."""
        gone = ledger.counts(self.running.job.pk)
        expected = self.running.progress["there"] - sum(gone[outcome] for outcome in ledger.LEFT)
        left = left_in(reading, source.queue.encode(), max(source.kept, expected))
        source.note_return(left)
        self.running.save(counts={"left": left})
        reported = source.info.record.messages
        if reported is not None and reported <= source.read_count and left <= source.kept:
            self.running.save(progress={"read_whole_ms": self._pass_began_ms})
        restarted_ms = last_restart(self.source)
        if self._all_heard and (restarted_ms or 0) <= self._pass_began_ms:
            self._note_heard()

    def _note_heard(self) -> None:
        """Note that the queue has heard which letters left it: see `departures`."""
        self.running.save(progress={"heard": ledger.next_number(self.running.job.pk)})

    def _count_once_written(self, source: QueueSource, reading: Connection) -> int:
        """Count the letters of a queue once it has written them: a broker that is killed loses the others.

        Nobody gets a confirm for dead letters. A classic queue writes them once it has nothing to do, and then says
        that it is idle.
        """
        ready, _ = look.count(reading, source.queue)
        if ready is None:
            return source.info.facts.ready or 0
        if source.info.facts.queue_type != "classic":
            return ready
        record, end = source.info.record, time.monotonic() + IDLE_WITHIN_S
        while (not record.idle_since or (record.messages_ready or 0) < ready) and time.monotonic() < end:
            # Even a question over AMQP would keep it busy.
            self._rest(_ASKED_AGAIN_AFTER_S / 2, reading)
            record = facts.read_queue(self.source, self.spec.vhost, self.spec.queue, 0).record
        return look.count(reading, source.queue)[0] or ready

    def _rest(self, seconds: float, connection: Connection) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.running.check()
            connection.pump(0.1)

    def _has_more(self, source: QueueSource, reading: Connection) -> bool:
        """Tell whether a queue that sent no more letters has some all the same; waits while it may.

        A broken connection holds its letters until the broker notices, and a quorum queue without a leader sends none.
        """
        while time.monotonic() - max(self._broke_at, self._began_at, self.moved_at) < _HELD_AT_MOST_S:
            ready, _ = look.count(reading, source.queue)
            if (ready or 0) > source.kept:
                return True
            record = facts.read_queue(self.source, self.spec.vhost, self.spec.queue, 0).record
            # A broker that has just started has no figures yet. That doesn't mean that the queue is empty.
            unknown = record.messages is None and self._broke_at > self._began_at
            if not unknown and (record.messages or 0) <= source.kept:
                return False
            self.running.save(progress={"waits_for": "The queue has messages but is not delivering them."})
            self._rest(_ASKED_AGAIN_AFTER_S, reading)
        return False

    def _account_for(self, source: QueueSource, missing: int) -> bool:
        """Note how many letters were gone before the replay came to them."""
        broker, job = self.source, self.running.job
        if missing <= 0:
            return True
        self._missing, self._reasons = missing, []
        taken = self.taken_to_inbox()
        restarted_ms = last_restart(broker)
        if taken:
            self._reasons.append(f"{taken:,} {'was' if taken == 1 else 'were'} archived in the meantime.")
        if restarted_ms is not None and restarted_ms >= (job.started_ms or 0):
            self._reasons.append(
                "RabbitMQ restarted in the meantime, which loses messages that were not yet written to disk."
            )
        if source.info.facts.expires_ms is not None:
            self._reasons.append("Messages in this queue have a TTL and may have expired.")
        if source.info.facts.consumers:
            self._reasons.append("The queue has consumers, which may have received the messages.")
        return True


def left_in(connection: Connection, queue: bytes, least: int) -> int:
    """Count what is in a queue. A quorum queue takes a moment to count what was returned to it.

    Where the broker doesn't tell (see `look.count`), it is what must be there.
    """
    channel = connection.channel()
    back, since = -1, time.monotonic()
    try:
        # Many letters take a while. It is over once no more of them come.
        while (ready := channel.count(queue)[0]) < least and time.monotonic() - since < _COUNTING_S:
            if ready > back:
                back, since = ready, time.monotonic()
            time.sleep(0.05)
    except ForbiddenError:
        return least
    return ready
