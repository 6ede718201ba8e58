"""Sends one message to a public service."""

from __future__ import annotations

import re
import time

from brokers.alerts.channels.apprise.payloads import add_text, close_alert
from brokers.alerts.channels.apprise.services import incidents_of, open_service, service_of
from brokers.alerts.channels.apprise.settings import Service, shown
from brokers.alerts.channels.kind import DeliveryError
from brokers.alerts.channels.outgoing import is_refusal
from brokers.alerts.message import Message
from brokers.rabbitmq.errors import clipped

# A call takes up to 8 s, and the lease of a notification 20 s.
CLOSES_S = 8.0
_TYPES = {"critical": "failure", "warning": "warning"}
# Names of queues are others' text: one of these would call everybody in a chat.
_CALLS = re.compile(r"@(?=everyone|here|channel|all\b)")


def send(service: Service, message: Message, _key: str) -> str:
    """Hand a message to the service. Raises DeliveryError.

    An end is sent once for each incident that it closes; `missing` has those that are still open.
    """
    name, incidents = shown(service), incidents_of(service.url, message)
    began = time.monotonic()
    for done, incident in enumerate(incidents):
        if done and time.monotonic() - began >= CLOSES_S:
            sentence = f"{name} closed {done:,} of {len(incidents):,} incidents. The others follow."
            raise DeliveryError(sentence, missing=incidents[done:])
        try:
            _send(service, message, incident, name)
        except DeliveryError as error:
            if not done:
                raise
            raise DeliveryError(error.sentence, missing=incidents[done:]) from None
    return f"{name} took the message." if incidents else f"{name} keeps the incident: other objects still fire."


def _send(service: Service, message: Message, incident: str, name: str) -> None:
    apprise = open_service(service.url, message, incident)
    if apprise is None:
        raise DeliveryError(f"The address of {name} can't be read.", refused=True)
    kind = "success" if message.is_over else _TYPES.get(message.severity, "info")
    title, text = _plain(message.title), _plain(message.text)
    plugin = apprise[0]
    match service_of(service.url):
        case "opsgenie" if message.is_over and plugin.action == "map":
            close_alert(plugin, text)
            return
        case "pagerduty":
            # The summary is what its titles are made of.
            plugin.details.setdefault("text", text)
            title, text = "", title
        case "slack":
            add_text(plugin, title)
            title = ""
    result = apprise.notify(title=title, body=text, notify_type=kind, body_format="text")
    if result:
        return
    # Its warnings hold no tokens.
    log = " ".join(entry.message for entry in result.logs())
    code = re.search(r"error=(\d{3})", log)
    raise DeliveryError(
        f"{name} did not take the message: {clipped(log, 400) or 'Apprise does not say why.'}",
        refused=code is not None and is_refusal(int(code[1])),
    )


def _plain(text: str) -> str:
    return _CALLS.sub("@\u200b", text)
