"""E-mail by SMTP, in plain text."""

from brokers.alerts.channels.base import ChannelKind
from brokers.alerts.channels.email.settings import Email, describe, place, problems
from brokers.alerts.channels.email.transport import send

KIND = ChannelKind("email", "Email", "Send plain-text email over SMTP.", Email, problems, place, describe, send)
