"""Creates notifications from open problems: evidence, then owners, then channels.

Safe to run in several processes at once.
"""

from collections.abc import Sequence
from functools import partial

from brokers.alerts.models import Channel
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.due_check import get_open_recipients
from brokers.notifications.routing.audience import Audience
from brokers.notifications.routing.evidence import list_evidence
from brokers.notifications.routing.firing import FiringNotifier
from brokers.notifications.routing.recipients import RecipientList
from brokers.notifications.routing.resolutions import notify_about_resolutions, record_ended_alerts
from brokers.notifications.text.firing_message import FiringMessageBuilder
from brokers.problems.broker_problems import BrokerProblems
from brokers.teams.ownership import load_owners

ROUTING_PART = "Notification routing"


def create_due_notifications(problems: Sequence[BrokerProblems], now_ms: int) -> int:
    """Create the notifications that are due for the problems of all brokers, and return how many were created."""
    channels = list(Channel.objects.filter(enabled=True))
    if not channels and not get_open_recipients().exists():
        return 0
    record_ended_alerts()
    count = 0
    for listed in problems:
        notify = partial(_notify_about_broker, listed, channels, now_ms)
        count += run_part(ROUTING_PART, listed.facts.id, notify, default=0)
    return count + notify_about_resolutions(now_ms)


def _notify_about_broker(listed: BrokerProblems, channels: Sequence[Channel], now_ms: int) -> int:
    facts = listed.facts
    found = list_evidence(facts, listed.problems, now_ms)
    audience = Audience(facts.snapshot, load_owners(), channels)
    recipients = RecipientList(facts.id, audience, now_ms)
    entries = recipients.match(found)
    recipients.retire_others(found, entries, listed)
    builder = FiringMessageBuilder(facts, audience, listed.problems, now_ms)
    sent = FiringNotifier(facts.id, recipients, builder, now_ms).notify(entries)
    if sent:
        recipients.match(found)  # starts the escalation delays
    return sent
