"""The registry of channel types."""

from brokers.notifications.channels import alertmanager, apprise, email, webhook
from brokers.notifications.channels.base import ChannelKind

KINDS: dict[str, ChannelKind] = {
    kind.name: kind for kind in (email.KIND, webhook.KIND, apprise.KIND, alertmanager.KIND)
}
