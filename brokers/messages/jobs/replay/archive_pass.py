"""Replays messages from the archive or from undo copies."""

from collections import Counter

from django.db.models import Max, QuerySet

from brokers.messages.index.attempts import count_returned_originals
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.jobs.replay.replay_pass import ReplayAttempt, require_no_resource_alarm
from brokers.messages.jobs.sources.archive_source import ArchiveSource
from brokers.messages.jobs.sources.stored_source import StoredSource
from brokers.messages.jobs.sources.undo_source import UndoSource
from brokers.messages.ledger import dead_lettered_again, ledger
from brokers.messages.ledger.redeliveries import RedeliveryTracker, load_possibly_sent_messages
from brokers.messages.ledger.state import edit_state, load_state
from brokers.messages.models import ArchivedMessage
from brokers.messages.sending.batch import SpaceLimit
from brokers.messages.sending.loop.intake import ReplayLimits
from brokers.messages.store.undo_copies import summarize_undo_copies
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address


class ArchiveReplayAttempt(ReplayAttempt):
    """One attempt to move messages that Warren has stored."""

    def run(self) -> bool:
        spec = self.spec
        skipped = count_returned_originals(spec.undo_of or 0) if spec.skips_returned else Counter()
        total = self._fix_total(skipped.total())
        source = self._open_archive() if spec.undo_of is None else UndoSource(self.running.job, spec, skipped)
        try:
            return self._move_stored_messages(source, total)
        finally:
            self.running.save_progress(counts={"left": self._count_stored_messages()})
            if damaged := source.count_damaged():
                # A job for the first few messages reads ahead, and can fill its count with intact ones.
                lacking = total - ledger.count_outcomes(self.running.job.pk).total()
                self.running.save_progress(counts={"damaged": max(0, min(damaged, lacking))})

    def _move_stored_messages(self, source: StoredSource, total: int) -> bool:
        self._prepare_target()
        return self._send_messages(source, total)

    def _prepare_target(self) -> None:
        require_no_resource_alarm(self.target)
        self._load_routes()

    def _get_archived_messages(self) -> QuerySet[ArchivedMessage]:
        return get_archived_messages(self.source, self.spec.vhost, self.spec.queue)

    def _count_stored_messages(self) -> int:
        if self.spec.undo_of is None:
            return self._get_archived_messages().count()
        return summarize_undo_copies(self.spec.undo_of).count

    def _fix_total(self, skipped: int) -> int:
        """Return how many messages the job covers. Messages that are archived after its first pass are left out."""
        state = load_state(self.running.progress)
        if state.total is None:
            with edit_state(self.running, durable=True) as state:
                count = self._count_stored_messages() - skipped
                state.total = min(count, self.spec.first or count)
                state.last_archive_id = self._get_archived_messages().aggregate(last=Max("pk"))["last"] or 0
        return state.total or 0

    def _open_archive(self) -> ArchiveSource:
        rows = self._get_archived_messages().filter(pk__lte=load_state(self.running.progress).last_archive_id or 0)
        return ArchiveSource(self.running.job, self.spec, rows, self._attachment)

    def _load_redelivery_tracker(self) -> RedeliveryTracker:
        spec = self.spec
        job_id = self.running.job.pk
        tracker = RedeliveryTracker()
        if spec.undo_of is not None:
            for line in ledger.iter_logged_messages(job_id, ledger.STAYS):
                tracker.standing[line.entry.digest].append(line)
        # Putting back the archive must be able to empty it.
        if spec.settles is None and (spec.undo_of is not None or not spec.is_put_back):
            tracker.doubted = load_possibly_sent_messages(self.source, spec.vhost, spec.queue, job_id, spec.undo_of)
        return tracker

    def _send_messages(self, source: StoredSource, total: int, space: SpaceLimit | None = None) -> bool:
        running = self.running
        spec = self.spec
        written = ledger.count_outcomes(running.job.pk).total()
        canary = spec.canary and not running.job.confirmed
        to_send = (min(total, spec.canary) if canary else total) - written
        limits = ReplayLimits(max(0, to_send), spec.stop_after)
        departed = self._load_redelivery_tracker()
        self.monitor.begin_pass(self._routes.topology, None)
        with connect(get_amqp_address(self.target, self.target_vhost), f"{self._name}, publishing") as publishing:
            mover = self._move_messages(source, (publishing, publishing), departed, total, limits, space)
        self._enforce_failure_limit(mover)
        if self.monitor.must_stop or mover.has_reached_time_limit:
            return False
        if canary and written + mover.intake.taken >= spec.canary and spec.canary < total:
            running.require_confirmation(dead_lettered_again.describe_test_batch(running.counts))
        return True
