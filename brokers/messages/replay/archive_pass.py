"""Replays messages from the archive."""

from __future__ import annotations

from django.db.models import Count, Max

from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.replay import dead_lettered_again, ledger
from brokers.messages.replay.archive_source import ArchiveSource
from brokers.messages.replay.departures import RedeliveryTracker, load_possibly_sent_messages
from brokers.messages.replay.intake import ReplayLimits
from brokers.messages.replay.replay_pass import ReplayAttempt, require_no_resource_alarm
from brokers.messages.replay.state import edit_state, load_state
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address


class ArchiveReplayAttempt(ReplayAttempt):
    """One attempt to replay messages from the archive."""

    def run(self) -> bool:
        """Replay archived messages, and return whether the replay is complete."""
        running, spec = self.running, self.spec
        require_no_resource_alarm(self.target)
        self._load_routes()
        here = ArchivedMessage.objects.filter(broker=self.source, vhost=spec.vhost, queue=spec.queue, place=Place.HERE)
        state = load_state(running.progress)
        if state.total is None:
            summary = here.aggregate(count=Count("pk"), last=Max("pk"))
            # Messages archived after this point are not included.
            with edit_state(running, durable=True) as state:
                state.total = min(summary["count"], spec.first or summary["count"])
                state.last_archive_id = summary["last"] or 0
        total = state.total or 0
        written = ledger.count_outcomes(running.job.pk).total()
        canary = spec.canary and not running.job.confirmed
        to_send = (min(total, spec.canary) if canary else total) - written
        source = ArchiveSource(
            running,
            spec.vhost,
            spec.queue,
            state.last_archive_id,
            settles=spec.settles is not None,
            digests=self._attachment.digests,
        )
        departed, limits = RedeliveryTracker(), ReplayLimits(max(0, to_send), spec.stop_after)
        if spec.settles is None:
            departed.doubted = load_possibly_sent_messages(self.source, spec.vhost, spec.queue, running.job.pk)
        self.monitor.begin_pass(self._routes.topology, None)
        with connect(get_amqp_address(self.target, self.target_vhost), f"{self._name}, publishing") as publishing:
            try:
                mover = self._move_messages(source, (publishing, publishing), departed, total, limits)
            finally:
                running.save_progress(counts={"left": here.count()})
        self._enforce_failure_limit(mover)
        if self.monitor.must_stop or mover.has_reached_time_limit:
            return False
        if canary and written + mover.intake.taken >= spec.canary and spec.canary < total:
            running.require_confirmation(dead_lettered_again.describe_test_batch(running.counts))
        return True
