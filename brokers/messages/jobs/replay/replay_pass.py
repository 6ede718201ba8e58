"""The logic that is shared by replays from a queue and replays from the archive."""

from abc import ABC, abstractmethod
from collections import Counter

from brokers.core import clock
from brokers.jobs.running_job import RunningJob
from brokers.messages.content.job_grouping import load_job_reader
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.errors import ReplayError
from brokers.messages.ledger import attachment, doubt_log, ledger
from brokers.messages.ledger.doubt_log import Cause
from brokers.messages.ledger.ledger import MessageOutcome, Repeat
from brokers.messages.ledger.redeliveries import RedeliveryTracker
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import edit_state
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.sending.batch import MessageSource, Preparer, ReplayMessage, SpaceLimit
from brokers.messages.sending.loop.batch_publisher import BatchPublisher
from brokers.messages.sending.loop.intake import MessageIntake, ReplayLimits
from brokers.messages.sending.loop.mover import MessageMover
from brokers.messages.sending.loop.pace import ReplayRateLimiter, Throttle
from brokers.messages.sending.loop.target_gate import TargetAvailabilityGuard, fetch_routes
from brokers.messages.sending.loop.target_pacer import TargetPacer
from brokers.messages.sending.loop.target_probe import TargetQueueInspector
from brokers.messages.sending.preparing.preparation import build_message_preparer
from brokers.messages.sending.preparing.risks import RiskCheck
from brokers.messages.sending.preparing.routes import Routes
from brokers.messages.sending.preparing.selection_filter import PreviousReplayKeys, ReplayFilter
from brokers.messages.sending.publishing.refusal_log import RefusalLog
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.messages.sending.routing.origin import load_source_finder
from brokers.messages.sending.undo.writer import UndoWriter
from brokers.messages.sending.watch.monitor import ReplayMonitor
from brokers.messages.store.safety_copies import get_safety_copies, store_safety_copies
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp10.publishing import Publisher
from brokers.rabbitmq.errors import ErrorKind, ForbiddenError, UnreachableError
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

BROKER_REMOVED = "The broker was removed from Warren. Unsent messages are still in their queue."


class ReplayAttempt(ABC):
    """One attempt to replay messages."""

    def __init__(self, running: RunningJob, spec: Spec, source: Broker, target: Broker) -> None:
        self.running = running
        self.spec = spec
        self.source = source
        self.target = target
        self.pace = ReplayRateLimiter(running.job.pk, spec.rate)
        self.target_vhost = spec.target_vhost
        self.monitor = ReplayMonitor(running, spec, target)
        self._throttle = Throttle(self.pace, self.monitor, running.paced)
        # The monotonic time of the last progress, which resets how long the replay waits for a failed broker.
        self.moved_at = clock.monotonic()
        # How many attempts since then have cost deliveries and ended in an error.
        self.failed_reads = 0
        self._name = f"Warren: replay {running.job.pk}"
        self._routes = Routes(Topology({}, {}, ()))
        self._sources = SourceFinder(spec.queue, self._routes.topology)
        self._attachment = attachment.load_attachment(running.job, spec)
        self._safety_copy_count = get_safety_copies().filter(job=running.job).count()

    @abstractmethod
    def run(self) -> bool:
        """Move messages, and return whether the job is complete."""

    def reload_brokers(self) -> None:
        """Polling may have switched nodes. Raises ReplayError if either broker has been deleted."""
        try:
            self.source.refresh_from_db()
            self.target.refresh_from_db()
        except Broker.DoesNotExist:
            raise ReplayError(BROKER_REMOVED) from None

    def _load_routes(self) -> None:
        """Load the target vhost's topology. This can take seconds, so call it before reading any messages."""
        if self.spec.target:
            self._routes = fetch_routes(self.target, self.target_vhost)
            self._sources = load_source_finder(self.source, self.spec, self._routes.topology)

    def describe_disappeared_messages(self) -> str:
        """Describe the messages that disappeared during the replay, or return an empty string."""
        return ""

    def count_messages_archived_since_start(self) -> int:
        """Count the messages that have been archived from the source queue since the replay began."""
        since = ArchivedMessage.objects.filter(broker=self.source, archived_ms__gte=self.running.job.started_ms or 0)
        return since.filter(vhost=self.spec.vhost, queue=self.spec.queue).exclude(place=Place.COPY).count()

    def _move_messages(
        self,
        source: MessageSource,
        connections: tuple[Connection, Connection],
        departed: RedeliveryTracker,
        total: int,
        limits: ReplayLimits,
        space: SpaceLimit | None = None,
    ) -> MessageMover:
        """Replay messages from `source` and update the job's counts. Raises StopJob, ReplayError or BrokerError."""
        running, publishing = self.running, connections[1]
        publisher = Publisher(publishing)
        message_filter, keys, extra = self._restore_state_from_log()
        exchanges = TargetExchanges(publishing, self._routes.topology, self._record_declaration)
        inspector = TargetQueueInspector(self.target, self.target_vhost, publishing)
        risks = RiskCheck(self.spec, self.source, self.target, self._routes.topology)
        gate = TargetAvailabilityGuard(self._routes, inspector, self._build_pacer(), risks)

        nacked = RefusalLog(self.target, self.target_vhost)

        def judge_nack(message: ReplayMessage) -> MessageOutcome:
            nacked.add(queue.name for queue in self._routes.get_route(message.outgoing).queues)
            nacked.save()
            return gate.classify_nack(message)

        def save_counts() -> None:
            nacked.save()
            running.save_progress(counts=self._build_job_counts(mover, total + extra))
            with edit_state(running) as state:
                state.stall_reason = gate.waits_for or self._throttle.waits_for
                state.is_waiting_for_consumers = bool(self.monitor.waits_for)
                state.risks = sorted({*state.risks, *(one.code for one in risks.list_risks())})
                state.refused_queues = sorted({*state.refused_queues, *risks.refused_queues})
            if not risks.unanswered_queues <= set(state.unanswered_queues):
                # Only this list says which answer releases the undo copies.
                with edit_state(running, durable=True) as state:
                    state.unanswered_queues = sorted({*state.unanswered_queues, *risks.unanswered_queues})

        preparer = self._build_preparer(exchanges, publishing)
        undo = UndoWriter(running, self.spec, self.monitor.count_acked_messages)
        mover = MessageMover(
            running,
            MessageIntake(
                running.job.pk, source, preparer, message_filter, keys, departed, limits, exchanges, publisher, risks
            ),
            BatchPublisher(publisher, judge_nack),
            gate,
            connections[0],
            self._throttle,
            undo,
            space,
            save_counts,
            self._store_safety_copies,
        )
        doubts_before = mover.counts[MessageOutcome.DOUBT]
        try:
            mover.run()
        finally:
            self.monitor.end_pass()
            nacked.close()
            if mover.counts[MessageOutcome.DOUBT] > doubts_before:
                cause = _diagnose_missing_confirm(gate, publisher)
                running.save_progress(
                    progress=doubt_log.assign_cause_to_unconfirmed_batches(running.job.pk, running.progress, cause)
                )
            if mover.sent_at is not None or mover.has_reached_time_limit:
                self.moved_at = clock.monotonic()
            running.save_progress(counts=self._build_job_counts(mover, total + extra))
            with edit_state(running) as state:
                state.was_nacked |= gate.doubts > 0
                state.was_target_unavailable |= gate.has_held_back
        return mover

    @property
    def _is_paced(self) -> bool:
        return self.spec.max_backlog is not None or self.spec.keeps_length_limits

    def _build_pacer(self) -> TargetPacer | None:
        if not self._is_paced:
            return None
        # Users who can't see another vhost may read the job's status.
        return TargetPacer(
            self.spec, self.monitor.meter, self._sources.target_paths, names_queues=self.monitor.is_local
        )

    def _build_preparer(self, exchanges: TargetExchanges, publishing: Connection) -> Preparer:
        del publishing
        return build_message_preparer(self.spec, self.target, self._sources, exchanges, self._attachment.edit)

    def _recount_safety_copies(self) -> None:
        """Include the copies that the queue's lock saved from its safety queue."""
        stored = get_safety_copies().filter(job=self.running.job).count()
        if stored > self._safety_copy_count:
            self._safety_copy_count = stored
            self.running.save_progress(counts={"safety_copies": stored})

    def _store_safety_copies(self, copies: list[tuple[Delivery, str]]) -> None:
        job = self.running.job
        store_safety_copies(self.source, self.spec.vhost, self.spec.queue, copies, job.by_whom, job)
        self._safety_copy_count += len(copies)

    def _record_declaration(self, kind: str, name: str) -> None:
        with edit_state(self.running, durable=True) as state:
            if kind == "bindings":
                state.declared_bindings = sorted({*state.declared_bindings, name})
            else:
                state.declared_exchanges = sorted({*state.declared_exchanges, name})

    def _restore_state_from_log(self) -> tuple[ReplayFilter, PreviousReplayKeys, int]:
        """Return the filter and deduplication keys for the remaining messages, and how many redeliveries are logged."""
        reader = load_job_reader(self.running.job, self.spec.vhost, self.spec.queue)
        selection = attachment.resolve_selection(self.spec, self._attachment)
        message_filter = ReplayFilter(selection, reader)
        keys = PreviousReplayKeys(self.spec.keys)
        extra = 0
        for line in ledger.iter_logged_messages(self.running.job.pk):
            message_filter.try_claim_digest(line.entry.digest)
            keys.discard_key(line.entry.digest, line.entry.key)
            extra += line.entry.repeat is Repeat.REDELIVERED
        return message_filter, keys, extra

    def _count_results(self, outcomes: Counter[MessageOutcome]) -> dict[str, int]:
        """Return the counts that only this kind of job has."""
        return {"deleted": outcomes[MessageOutcome.DELETED]} if self.spec.deletes else {}

    def _build_job_counts(self, mover: MessageMover, total: int) -> dict[str, int]:
        """Return the job's message counts (total, sent, in doubt and so on) for the UI and the API."""
        by = mover.counts
        counts = self._count_results(by)
        if by[MessageOutcome.SENT_BEFORE]:
            counts["sent_before"] = by[MessageOutcome.SENT_BEFORE]
        if self._safety_copy_count:
            counts["safety_copies"] = self._safety_copy_count
        return counts | {
            "total": total + mover.intake.came_again,
            "sent": sum(by[outcome] for outcome in ledger.ARRIVED),
            "in_doubt": by[MessageOutcome.DOUBT],
            "unroutable": mover.failed_count,
            "held": by[MessageOutcome.HELD],
        }

    def _enforce_failure_limit(self, mover: MessageMover) -> None:
        """Raise ReplayError if the replay has reached its limit on undeliverable messages (`stop_after`)."""
        if self.spec.stop_after is not None and mover.failed_count >= self.spec.stop_after:
            raise ReplayError(
                f"The replay stopped after {mover.failed_count} undeliverable messages. "
                f"Unsent messages are still in the {self.spec.source_name}."
            )


def require_no_resource_alarm(broker: Broker) -> None:
    """Raise UnreachableError if a resource alarm is blocking publishers.

    Messages published during an alarm are not confirmed, so Warren couldn't tell whether they arrived.
    """
    management = get_api_as_management_user(broker)
    try:
        nodes = management.list_nodes()
    except ForbiddenError:
        return  # the user lacks the monitoring tag, so rely on connection.blocked
    for node in nodes:
        short = "memory" if node.mem_alarm else "disk space" if node.disk_free_alarm else ""
        if short:
            raise UnreachableError(
                ErrorKind.REFUSED_REQUEST,
                f"{broker.name} is blocking publishers: {node.name} is low on {short}.",
                "Free up resources on the node, or wait for consumers to catch up.",
            )


def _diagnose_missing_confirm(gate: TargetAvailabilityGuard, publisher: Publisher) -> Cause:
    if publisher.connection.blocked:
        return Cause.BLOCKED
    if publisher.error is not None or publisher.connection.error is not None:
        return Cause.CONNECTION_LOST
    return Cause.NACKED if gate.doubts else Cause.STOPPED_EARLY
