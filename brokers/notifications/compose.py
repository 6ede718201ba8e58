"""Creates notifications from open problems: evidence, then owners, then channels.

Safe to run in several processes at once.
"""

from collections.abc import Sequence
from functools import partial

from brokers.alerts.models import Channel, Silence
from brokers.alerts.silences import BrokerSilences, finish_silences, get_active_silences
from brokers.core import clock
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.due_check import get_ended_silences, get_open_recipients
from brokers.notifications.routing.audience import Audience
from brokers.notifications.routing.evidence import list_evidence
from brokers.notifications.routing.firing import FiringNotifier
from brokers.notifications.routing.recipients import Entry, RecipientList
from brokers.notifications.routing.resolutions import notify_about_resolutions, record_ended_alerts
from brokers.notifications.text.firing_message import FiringMessageBuilder
from brokers.problems.broker_problems import BrokerProblems, list_all_problems
from brokers.teams.ownership import load_owners

ROUTING_PART = "Notification routing"


def create_due_notifications(now: int | None = None, problems: Sequence[BrokerProblems] | None = None) -> int:
    """Create the notifications that are due, and return how many were created.

    Pass `problems` if the open problems of all brokers were just loaded.
    """
    now = clock.now_ms() if now is None else now
    channels = list(Channel.objects.filter(enabled=True))
    ended = list(get_ended_silences(now))
    counts: list[int | None] = []
    if channels or get_open_recipients().exists():
        record_ended_alerts()
        problems = problems or list_all_problems(now)
        counts += _notify_about_problems(problems, channels, ended, now)
        counts.append(notify_about_resolutions(now))
    # A broker that failed has yet to report what outlasted these silences.
    if None not in counts:
        finish_silences(ended, now)
    return sum(filter(None, counts))


def _notify_about_problems(
    problems: Sequence[BrokerProblems], channels: Sequence[Channel], ended: Sequence[Silence], now: int
) -> list[int | None]:
    """Return the number of notifications queued for each broker, or None for one that failed."""
    owners = load_owners()
    silences = get_active_silences(now)

    def notify_about_broker(listed: BrokerProblems) -> int:
        facts = listed.facts
        own = listed.problems
        found = list_evidence(facts, own, BrokerSilences(silences, facts.name), now)
        audience = Audience(facts.snapshot, owners, channels)
        recipients = RecipientList(facts.id, audience, now)
        entries = recipients.match(found)
        recipients.retire_others(found, entries, listed)
        for silence in ended:
            _schedule_after_silence(recipients, entries, silence, facts.name)
        builder = FiringMessageBuilder(facts, audience, own, now)
        sent = FiringNotifier(facts.id, recipients, builder, now).notify(entries)
        if sent:
            recipients.match(found)  # starts the escalation delays
        return sent

    return [run_part(ROUTING_PART, one.facts.id, partial(notify_about_broker, one), default=None) for one in problems]


def _schedule_after_silence(recipients: RecipientList, entries: Sequence[Entry], silence: Silence, broker: str) -> None:
    """Notify again about the problems that outlasted a silence."""
    if silence.ends_ms <= silence.starts_ms:  # canceled before it started
        return
    index = BrokerSilences([silence], broker)
    for row, evidence in entries:
        may_repeat = not row.escalation and not row.is_event
        if may_repeat and row.sent_ms and row.sent_ms < silence.ends_ms and evidence.is_silenced_by(index):
            recipients.update(row, due_ms=silence.ends_ms)
