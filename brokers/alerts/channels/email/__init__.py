"""E-mail by SMTP, in plain text."""

from brokers.alerts.channels.email.settings import Email, describe, place, problems
from brokers.alerts.channels.email.transport import send
from brokers.alerts.channels.kind import ChannelKind

KIND = ChannelKind("email", "E-mail", "Plain text to one or more addresses.", Email, problems, place, describe, send)
