"""Sends one message to a public service."""

from __future__ import annotations

import re
import time
from typing import Any
from urllib.parse import quote

import requests

from brokers.alerts.channels.apprise.services import incidents_of, open_service, service_of
from brokers.alerts.channels.apprise.settings import Service, describe
from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.outgoing import is_refusal, pause_ms
from brokers.alerts.message import Message
from brokers.rabbitmq.errors import clipped

# A call takes up to 8 s, and the lease of a notification 20 s.
CLOSES_S = 8.0
_TYPES = {"critical": "failure", "warning": "warning"}
# Names of queues are others' text: one of these would call everybody in a chat.
_CALLS = re.compile(r"@(?=everyone|here|channel|all\b)")

_OPSGENIE = {"us": "https://api.opsgenie.com/v2/alerts", "eu": "https://api.eu.opsgenie.com/v2/alerts"}
_TIMEOUT_S = (4.0, 6.0)


def send(service: Service, message: Message, _key: str) -> str:
    """Hand a message to the service. Raises DeliveryError.

    An end is sent once for each incident that it closes; `missing` has those that are still open.
    """
    name, incidents = describe(service), incidents_of(service.url, message)
    began = time.monotonic()
    for done, incident in enumerate(incidents):
        if done and time.monotonic() - began >= CLOSES_S:
            sentence = f"{name} closed {done:,} of {len(incidents):,} incidents. The rest will be closed next."
            raise DeliveryError(sentence, missing=incidents[done:])
        try:
            _send(service, message, incident, name)
        except DeliveryError as error:
            if not done:
                raise
            raise DeliveryError(error.sentence, missing=incidents[done:]) from None
    return f"{name} accepted the message." if incidents else f"The {name} incident stays open for other alerts."


def _send(service: Service, message: Message, incident: str, name: str) -> None:
    apprise = open_service(service.url, message, incident)
    if apprise is None:
        raise DeliveryError(f"The {name} URL is invalid.", refused=True)
    kind = "success" if message.is_over else _TYPES.get(message.severity, "info")
    title, text = _plain(message.title), _plain(message.text)
    plugin = apprise[0]
    match service_of(service.url):
        case "opsgenie" if message.is_over and plugin.action == "map":
            _close_alert(plugin, text)
            return
        case "pagerduty":
            # The summary is what its titles are made of.
            plugin.details.setdefault("text", text)
            title, text = "", title
        case "slack":
            _add_text(plugin, title)
            title = ""
    result = apprise.notify(title=title, body=text, notify_type=kind, body_format="text")
    if result:
        return
    # Its warnings hold no tokens.
    log = " ".join(entry.message for entry in result.logs())
    code = re.search(r"error=(\d{3})", log)
    raise DeliveryError(
        f"{name} did not accept the message: {clipped(log, 400) or 'Apprise gave no reason.'}",
        refused=code is not None and is_refusal(int(code[1])),
    )


def _plain(text: str) -> str:
    return _CALLS.sub("@\u200b", text)


def _close_alert(opsgenie: Any, note: str) -> None:
    """Close an alert at Opsgenie by its alias. Raises DeliveryError.

    Apprise closes by the id of the request that opened it, which is not the alert's.
    """
    url = f"{_OPSGENIE[opsgenie.region_name]}/{quote(opsgenie.alias, safe='')}/close"
    try:
        answer = requests.post(
            url,
            params={"identifierType": "alias"},
            json={"source": "Warren", "note": clipped(note, 20_000)},
            headers={"Authorization": f"GenieKey {opsgenie.apikey}"},
            timeout=_TIMEOUT_S,
            allow_redirects=False,
        )
    except requests.RequestException as error:
        raise DeliveryError(f"Could not reach Opsgenie: {type(error).__name__}.") from None
    if answer.status_code >= 300:
        raise DeliveryError(
            f"Opsgenie did not close the alert (HTTP {answer.status_code}).",
            refused=is_refusal(answer.status_code),
            again_ms=pause_ms(answer.headers.get("Retry-After", "")),
        )


def _add_text(slack: Any, text: str) -> None:
    """Give Slack's messages a text beside their attachment: notifications on phones show nothing else."""
    send = slack._send  # noqa: SLF001 - Apprise has no option for it

    def with_text(url: str, payload: dict[str, Any], *more: Any, **options: Any) -> Any:
        return send(url, {"text": text, **payload} if "attachments" in payload else payload, *more, **options)

    slack._send = with_text  # noqa: SLF001
