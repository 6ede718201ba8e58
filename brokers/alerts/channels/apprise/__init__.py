"""Slack, Microsoft Teams, PagerDuty and others whose servers are fixed and public, by the library Apprise.

It makes its own calls, past our guard: so only services whose hosts nobody can choose, and no redirects.
"""

from brokers.alerts.channels.apprise.services import SERVICES
from brokers.alerts.channels.apprise.settings import Service, describe, place, problems
from brokers.alerts.channels.apprise.transport import send
from brokers.alerts.channels.base import ChannelKind

KIND = ChannelKind(
    "apprise",
    "Chat or pager",
    f"{', '.join(service.name for service in SERVICES.values())}.",
    Service,
    problems,
    place,
    describe,
    send,
)
