"""Prometheus Alertmanager, which groups, routes and silences by itself."""

from brokers.alerts.channels.alertmanager.settings import Alertmanager, describe, place, problems
from brokers.alerts.channels.alertmanager.transport import REPEAT_MS, send
from brokers.alerts.channels.base import ChannelKind

KIND = ChannelKind(
    "alertmanager",
    "Alertmanager",
    "Send one alert per object to Prometheus Alertmanager, with labels for routing.",
    Alertmanager,
    problems,
    place,
    describe,
    send,
    repeat_ms=REPEAT_MS,
)
