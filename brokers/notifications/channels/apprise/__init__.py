"""The channel for Slack, Microsoft Teams, PagerDuty and other public services, using Apprise.

Apprise makes its own HTTP requests, so Warren can't block those that go to private IP addresses. To prevent SSRF, only
services with fixed hostnames are allowed, and redirects are disabled.
"""

from brokers.notifications.channels.apprise.check import check_service
from brokers.notifications.channels.apprise.services import SERVICES
from brokers.notifications.channels.apprise.settings import (
    Service,
    describe_destination,
    get_destination_of_secrets,
    validate_settings,
)
from brokers.notifications.channels.apprise.transport import send_with_apprise
from brokers.notifications.channels.base import ChannelKind

KIND = ChannelKind(
    "apprise",
    "Chat or pager",
    f"{', '.join(service.name for service in SERVICES.values())}.",
    Service,
    validate_settings,
    get_destination_of_secrets,
    describe_destination,
    send_with_apprise,
    check_service,
)
