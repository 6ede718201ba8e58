"""The email channel, which sends plain text over SMTP."""

from brokers.notifications.channels.base import ChannelKind
from brokers.notifications.channels.email.check import check_email
from brokers.notifications.channels.email.settings import (
    Email,
    describe_destination,
    get_destination_of_secrets,
    validate_settings,
)
from brokers.notifications.channels.email.transport import send_email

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
