"""What each pass of a replay does, whether its letters come from a queue or from the inbox."""

from __future__ import annotations

import logging
import time

from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.messages.errors import ReplayError
from brokers.messages.facts import acting_management
from brokers.messages.models import InboxLetter
from brokers.messages.replay import ledger
from brokers.messages.replay.departures import CAME_AGAIN, Departures
from brokers.messages.replay.exchanges import Exchanges
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.letter_filter import FormerKeys, LetterFilter
from brokers.messages.replay.mover import Mover, PassLimits
from brokers.messages.replay.outgoing import Preparer
from brokers.messages.replay.pace import Pace
from brokers.messages.replay.page import LetterSource
from brokers.messages.replay.page_publisher import Flight
from brokers.messages.replay.routes import Routes
from brokers.messages.replay.spec import Spec
from brokers.messages.replay.target_gate import TargetGate, read_routes
from brokers.messages.replay.target_probe import TargetProbe
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ForbiddenError, UnreachableError
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

logger = logging.getLogger(__name__)

BROKER_REMOVED = "The broker was removed from Warren. Unsent messages are still in their queue."


class ReplayPass:
    """The base of `QueuePass` and `InboxPass`. `moved_at`: when something was last sent, by the monotonic clock."""

    def __init__(self, running: RunningJob, spec: Spec, source: Broker, target: Broker, pace: Pace) -> None:
        self.running = running
        self.spec = spec
        self.source = source
        self.target = target
        self.pace = pace
        self.target_vhost = spec.vhost if spec.target.vhost is None else spec.target.vhost
        # A broker that fails between two letters has the whole patience of the replay again.
        self.moved_at = time.monotonic()
        self._name = f"Warren: replay {running.job.pk}"
        self._routes = Routes(Topology({}, {}, ()))

    def reload_brokers(self) -> None:
        """Read the brokers' rows again: polling records there which node answers. Raises ReplayError."""
        try:
            self.source.refresh_from_db()
            self.target.refresh_from_db()
        except Broker.DoesNotExist:
            raise ReplayError(BROKER_REMOVED) from None

    def _read_routes(self) -> None:
        """Read the target's routes. That can take seconds, so it happens before any message is held."""
        if self.spec.target.publishes:
            self._routes = read_routes(self.target, self.target_vhost)

    def why_missing(self) -> str:
        """Say how many letters nobody can account for, and what is known of them; empty where there is none."""
        return ""

    def taken_to_inbox(self) -> int:
        """Count the letters of the queue that went to the inbox since the replay began."""
        since = InboxLetter.objects.filter(broker=self.source, taken_ms__gte=self.running.job.started_ms or 0)
        return since.filter(vhost=self.spec.vhost, queue=self.spec.queue).count()

    def _move(
        self,
        source: LetterSource,
        connections: tuple[Connection, Connection],
        departed: Departures,
        total: int,
        limits: PassLimits,
    ) -> Mover:
        """Send letters, and save the counts. Raises Stop, ReplayError and BrokerError."""
        running, spec, publishing = self.running, self.spec, connections[1]
        publisher = publishing.channel()
        publisher.confirm()
        letter_filter, keys, extra = self._read_ledger()
        gate = TargetGate(self._routes, TargetProbe(self.target, self.target_vhost, publishing))

        def save() -> None:
            running.save(counts=self._counts(mover, total + extra), progress={"waits_for": gate.waits_for})

        mover = Mover(
            running,
            source,
            Flight(publisher, gate.judge_nack),
            gate,
            connections[0],
            Preparer(spec.target, spec.token, hold_after=spec.hold_after, impersonates=_impersonates(self.target)),
            (letter_filter, keys),
            departed,
            limits,
            self.pace,
            Exchanges(publishing).exist,
            save,
        )
        try:
            mover.run()
        finally:
            if mover.sent_at is not None or mover.too_long:
                self.moved_at = time.monotonic()
            flags = {"nacked": gate.doubts, "target_unavailable": gate.has_held_back}
            running.save(
                counts=self._counts(mover, total + extra), progress={name: True for name in flags if flags[name]}
            )
        return mover

    def _read_ledger(self) -> tuple[LetterFilter, FormerKeys, int]:
        """Return the choice of letters without those that went in earlier passes, and how many came again in these."""
        letter_filter, keys, extra = LetterFilter(self.spec.select), FormerKeys(self.spec.keys), 0
        for line in ledger.lines(self.running.job.pk):
            letter_filter.spend(line.entry.digest)
            keys.spend(line.entry.digest, line.entry.key)
            extra += line.entry.note == CAME_AGAIN
        return letter_filter, keys, extra

    def _counts(self, mover: Mover, total: int) -> dict[str, int]:
        """Return the counts as people and programs get them."""
        by = mover.counts
        counts = {"deleted": by[LetterOutcome.DELETED]} if self.spec.target.kind == "nowhere" else {}
        if by[LetterOutcome.SENT_BEFORE]:
            counts["sent_before"] = by[LetterOutcome.SENT_BEFORE]
        return counts | {
            "total": total + mover.came_again,
            "sent": sum(by[outcome] for outcome in ledger.ARRIVED),
            "in_doubt": by[LetterOutcome.DOUBT],
            "unroutable": mover.failed,
            "held": by[LetterOutcome.HELD],
        }

    def _stop_after(self, mover: Mover) -> None:
        """Raise ReplayError where as many letters failed as are allowed to."""
        if self.spec.stop_after is not None and mover.failed >= self.spec.stop_after:
            raise ReplayError(
                f"The replay stopped after {mover.failed} undeliverable messages. Unsent messages are still in the "
                f"{'archive' if self.spec.inbox else 'queue'}."
            )

    def note(self, progress: dict[str, int]) -> None:
        """Save progress at once, so that it is known after a crash too."""
        running = self.running
        running.save(progress=progress)
        with running.transaction():
            Job.objects.filter(pk=running.job.pk).update(progress=running.progress)


def refuse_alarm(broker: Broker) -> None:
    """Raise UnreachableError while an alarm blocks publishers: what is sent to them now would be in doubt."""
    management = acting_management(broker)
    try:
        nodes = management.nodes()
    except ForbiddenError:
        return  # an acting user without the tag monitoring: the connection will tell
    for node in nodes:
        short = "memory" if node.mem_alarm else "disk space" if node.disk_free_alarm else ""
        if short:
            raise UnreachableError(
                ErrorKind.REFUSED_REQUEST,
                f"{broker.name} is blocking publishers: {node.name} is low on {short}.",
                "Free up resources on the node, or wait for consumers to catch up.",
            )


def _impersonates(broker: Broker) -> bool:
    """Tell whether the acting user may publish messages that bear another user's name."""
    management = acting_management(broker)
    try:
        return "impersonator" in management.whoami().tag_set
    except BrokerError as error:
        logger.info("Could not check whether Warren can keep user_id on %s: %s", broker.name, error)
        return False
