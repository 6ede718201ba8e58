"""One pass of a replay over the letters of its queue that are in the inbox."""

from __future__ import annotations

from django.db.models import Count, Max

from brokers.messages.models import InboxLetter, Place
from brokers.messages.replay import dead_lettered_again, ledger
from brokers.messages.replay.departures import Departures, open_doubts
from brokers.messages.replay.inbox_source import InboxSource
from brokers.messages.replay.mover import PassLimits
from brokers.messages.replay.replay_pass import ReplayPass, refuse_alarm
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import amqp_address


class InboxPass(ReplayPass):
    """Sends letters that are in the inbox."""

    def run(self) -> bool:
        """Run one pass; tell whether all is done."""
        running, spec = self.running, self.spec
        refuse_alarm(self.target)
        self._read_routes()
        here = InboxLetter.objects.filter(broker=self.source, vhost=spec.vhost, queue=spec.queue, place=Place.HERE)
        if "total" not in running.progress:
            summary = here.aggregate(count=Count("pk"), last=Max("pk"))
            # Those that are taken into the inbox later stay.
            self.note({"total": min(summary["count"], spec.first or summary["count"]), "last": summary["last"] or 0})
        total = running.progress["total"]
        written = ledger.counts(running.job.pk).total()
        canary = spec.canary and not running.job.confirmed
        to_send = (min(total, spec.canary) if canary else total) - written
        source = InboxSource(
            running, spec.vhost, spec.queue, running.progress.get("last"), settles=spec.settles is not None
        )
        departed, limits = Departures(), PassLimits(max(0, to_send), spec.stop_after)
        if spec.settles is None:
            departed.doubted = open_doubts(self.source, spec.vhost, spec.queue, running.job.pk)
        with connect(amqp_address(self.target, self.target_vhost), f"{self._name}, publishing") as publishing:
            try:
                mover = self._move(source, (publishing, publishing), departed, total, limits)
            finally:
                running.save(counts={"left": here.count()})
        self._stop_after(mover)
        if canary and written + mover.taken >= spec.canary and spec.canary < total:
            running.need_yes(dead_lettered_again.question(running.counts))
        return True
