"""The webhook channel, which posts JSON to a URL and can sign each request."""

from brokers.notifications.channels.base import ChannelKind
from brokers.notifications.channels.connection_check import check_url
from brokers.notifications.channels.webhook.settings import (
    Webhook,
    describe_destination,
    get_destination_of_secrets,
    validate_settings,
)
from brokers.notifications.channels.webhook.transport import send_webhook

KIND = ChannelKind(
    "webhook",
    "Webhook",
    "Send JSON to a URL with HTTP POST.",
    Webhook,
    validate_settings,
    get_destination_of_secrets,
    describe_destination,
    send_webhook,
    lambda webhook: check_url(webhook.url, webhook.ca_pem),
)
