"""Posts one message."""

from __future__ import annotations

import hmac
import time

from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.outgoing import check, post
from brokers.alerts.channels.webhook.settings import Webhook
from brokers.alerts.channels.webhook.template import body
from brokers.alerts.message import Message


def send(webhook: Webhook, message: Message, key: str) -> str:
    """Post a message; any 2xx is a yes. Raises DeliveryError."""
    try:
        content = body(webhook.template, message, key)
    except ValueError as error:
        raise DeliveryError(str(error), refused=True) from None
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    if webhook.header:
        headers[webhook.header] = webhook.header_value
    if webhook.signing_secret:
        headers["Warren-Signature"] = signature(webhook.signing_secret, content, int(time.time()))
    return check(webhook.url, post(webhook.url, content, headers, webhook.ca_pem))


def signature(secret: str, content: bytes, at_s: int) -> str:
    """Return the proof, for whoever knows the secret, that Warren sent this body and when: `t=1700000000,v1=…`."""
    signed = hmac.digest(secret.encode(), f"{at_s}.".encode() + content, "sha256")
    return f"t={at_s},v1={signed.hex()}"
