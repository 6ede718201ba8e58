"""The Prometheus Alertmanager channel. Alertmanager does its own grouping, routing and silencing."""

from brokers.notifications.channels.alertmanager.check import check_alertmanager
from brokers.notifications.channels.alertmanager.settings import (
    Alertmanager,
    describe_destination,
    get_destination_of_secrets,
    validate_settings,
)
from brokers.notifications.channels.alertmanager.transport import REPEAT_MS, send_to_alertmanager
from brokers.notifications.channels.base import ChannelKind

KIND = ChannelKind(
    "alertmanager",
    "Alertmanager",
    "Send alerts to Prometheus Alertmanager. Each affected queue, exchange, vhost, node or broker gets its own alert.",
    Alertmanager,
    validate_settings,
    get_destination_of_secrets,
    describe_destination,
    send_to_alertmanager,
    check_alertmanager,
    repeat_ms=REPEAT_MS,
)
