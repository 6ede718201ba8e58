"""A fake chat service that receives the demo's notifications on a local port and prints them."""

from __future__ import annotations

import json
import logging
import secrets
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

from brokers.alerts.channels import services
from brokers.alerts.models import Channel
from dashboard.demo.seed import ESCALATION_CHANNEL, TEAMS

_MAX_BODY: Final = 100_000
_TEMPLATE: Final = '{"text": "{{title}} {{link}}"}'
logger = logging.getLogger(__name__)


def start_chat_server() -> None:
    """Start the server in the background, and point the demo's notification channels at it."""
    names = (*(channel for channel, _, _ in TEAMS.values()), ESCALATION_CHANNEL)
    channels = {f"/{secrets.token_urlsafe(12)}": name for name in names}

    class Receiver(BaseHTTPRequestHandler):
        timeout = 10

        def do_POST(self) -> None:
            try:
                body = self.rfile.read(min(abs(int(self.headers["Content-Length"] or 0)), _MAX_BODY))
                logger.info("Notification to #%s: %r", channels[self.path], json.loads(body)["text"])
            except (ValueError, KeyError, TypeError):
                self.send_error(HTTPStatus.BAD_REQUEST)
            else:
                self.send_response(HTTPStatus.NO_CONTENT)
                self.end_headers()

        def log_message(self, *_: Any) -> None:
            """Suppress request logging."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for path, name in channels.items():
        settings = {"url": f"http://127.0.0.1:{server.server_port}{path}", "template": _TEMPLATE}
        channel = Channel.objects.filter(name=name).first()
        if channel is None:
            services.create_channel(name, "webhook", settings, by_whom="Demo")
        # Leave a channel alone if a visitor has edited it, because it may now point to a real service.
        elif channel.changed_by == "Demo":
            services.update_channel(channel, settings, by_whom="Demo")
