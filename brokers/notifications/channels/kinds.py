"""The registry of channel types."""

from brokers.notifications.channels.alertmanager import Alertmanager
from brokers.notifications.channels.apprise.channel import Service
from brokers.notifications.channels.base import Settings
from brokers.notifications.channels.email.channel import Email
from brokers.notifications.channels.webhook.channel import Webhook

KINDS: dict[str, type[Settings]] = {kind.name: kind for kind in (Email, Webhook, Service, Alertmanager)}
