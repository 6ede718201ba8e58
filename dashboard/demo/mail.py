"""A local mail server that prints the demo's notifications. Unlike a webhook, email gets an incident as a whole."""

import email
import email.policy
import logging
import re
import threading
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Final

from brokers.alerts.models import Channel
from brokers.notifications.channels import services
from dashboard.demo.seed import ESCALATION_CHANNEL, FALLBACK_CHANNEL, TEAMS

_CHANNELS: Final = (*(channel for channel, _, _ in TEAMS.values()), ESCALATION_CHANNEL, FALLBACK_CHANNEL)
_MAX_BYTES: Final = 100_000
_LINK: Final = re.compile(r"^http\S+", re.MULTILINE)
logger = logging.getLogger(__name__)


class _Receiver(StreamRequestHandler):
    """Implements as much of SMTP as Warren's email channel needs, and forwards nothing."""

    timeout = 10

    def handle(self) -> None:
        self.wfile.write(b"220 localhost\r\n")
        while command := self.rfile.readline(_MAX_BYTES)[:4].upper():
            if command not in {b"EHLO", b"MAIL", b"RCPT", b"DATA"}:
                self.wfile.write(b"221 Bye\r\n")
                return
            if command == b"DATA":
                self.wfile.write(b"354 Continue\r\n")
                self._print_message()
            self.wfile.write(b"250 OK\r\n")

    def _print_message(self) -> None:
        content = b""
        while (line := self.rfile.readline(_MAX_BYTES)) not in {b".\r\n", b""}:
            content = (content + line.removeprefix(b"."))[:_MAX_BYTES]
        message = email.message_from_bytes(content, policy=email.policy.default)
        channel = str(message["To"]).partition("@")[0]
        links = _LINK.findall(message.get_content())
        logger.info("Notification to %r: %r", channel, " ".join([str(message["Subject"]).strip(), *links[-1:]]))


def start_mail_server() -> None:
    """Start the server in the background, and point the demo's notification channels at it."""
    server = ThreadingTCPServer(("127.0.0.1", 0), _Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    # Older demos had webhooks.
    for webhook in Channel.objects.filter(name__in=_CHANNELS, kind="webhook", changed_by="Demo"):
        services.delete_channel(webhook)
    for name in _CHANNELS:
        settings = {
            "host": "127.0.0.1",
            "port": server.server_address[1],
            "security": "none",
            "from": "warren@example.com",
            "to": [f"{name}@example.com"],
        }
        channel = Channel.objects.filter(name=name).first()
        if channel is None:
            services.create_channel(name, "email", settings, by_whom="Demo", fallback=name == FALLBACK_CHANNEL)
        # Leave a channel alone if a visitor has edited it, because it may now point to a real service.
        elif channel.changed_by == "Demo":
            services.update_channel(channel, settings, by_whom="Demo")
