"""Sends notifications to webhooks."""

from __future__ import annotations

import hmac

from brokers import clock
from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.outgoing import post, summarize_response_or_raise
from brokers.alerts.channels.webhook.settings import Webhook
from brokers.alerts.channels.webhook.template import render_body
from brokers.alerts.message import Message


def send_webhook(webhook: Webhook, message: Message, key: str) -> str:
    """Post a message to the webhook. Raises DeliveryError unless the response is 2xx."""
    try:
        content = render_body(webhook.template, message, key)
    except ValueError as error:
        raise DeliveryError(str(error), refused=True) from None
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    if webhook.header:
        headers[webhook.header] = webhook.header_value
    if webhook.signing_secret:
        headers["Warren-Signature"] = sign_body(webhook.signing_secret, content, int(clock.now_s()))
    response = post(webhook.url, content, headers, webhook.ca_pem)
    # Some webhooks confirm with a web page, and a retry would notify again.
    return summarize_response_or_raise(webhook.url, response, allow_web_page=True)


def sign_body(secret: str, content: bytes, at_s: int) -> str:
    """Return the Warren-Signature header, a timestamp and an HMAC such as `t=1700000000,v1=…`."""
    signed = hmac.digest(secret.encode(), f"{at_s}.".encode() + content, "sha256")
    return f"t={at_s},v1={signed.hex()}"
