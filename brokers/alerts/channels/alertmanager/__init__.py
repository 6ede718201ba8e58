"""Prometheus Alertmanager, which groups, routes and silences by itself."""

from brokers.alerts.channels.alertmanager.settings import Alertmanager, describe, place, problems
from brokers.alerts.channels.alertmanager.transport import REPEAT_MS, send
from brokers.alerts.channels.base import ChannelKind

KIND = ChannelKind(
    "alertmanager",
    "Alertmanager",
    "An alert an object, with labels to route by.",
    Alertmanager,
    problems,
    place,
    describe,
    send,
    repeat_ms=REPEAT_MS,
)
