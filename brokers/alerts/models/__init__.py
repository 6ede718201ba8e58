"""Models for alert rules, alerts, channels and notifications."""

# The import order registers the models, which sets the order of cascading deletes.
# isort: off
from brokers.alerts.models.rules import (
    DEFAULT_ESCALATE_AFTER_MS,
    RESERVED_LABELS,
    OnMissing,
    Rule,
)
from brokers.alerts.models.alerts import AlertPhase, OPEN, Alert, Change, Watch
from brokers.alerts.models.notifications import Channel, Notification, Hold, Recipient, Attempt, PublicUrl, WeeklyReport
# isort: on

__all__ = [
    "DEFAULT_ESCALATE_AFTER_MS",
    "OPEN",
    "RESERVED_LABELS",
    "Alert",
    "AlertPhase",
    "Attempt",
    "Change",
    "Channel",
    "Hold",
    "Notification",
    "OnMissing",
    "PublicUrl",
    "Recipient",
    "Rule",
    "Watch",
    "WeeklyReport",
]
