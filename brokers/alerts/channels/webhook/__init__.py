"""A POST of JSON to any address, signed where a secret is set."""

from brokers.alerts.channels.base import ChannelKind
from brokers.alerts.channels.webhook.settings import Webhook, describe, place, problems
from brokers.alerts.channels.webhook.transport import send

KIND = ChannelKind("webhook", "Webhook", "Send JSON to a URL with HTTP POST.", Webhook, problems, place, describe, send)
