"""The email channel, which sends plain text over SMTP."""

from brokers.alerts.channels.base import ChannelKind
from brokers.alerts.channels.email.check import check_email
from brokers.alerts.channels.email.settings import (
    Email,
    describe_destination,
    get_destination_of_secrets,
    validate_settings,
)
from brokers.alerts.channels.email.transport import send_email

KIND = ChannelKind(
    "email",
    "Email",
    "Send plain-text email over SMTP.",
    Email,
    validate_settings,
    get_destination_of_secrets,
    describe_destination,
    send_email,
    check_email,
)
