"""Sends notifications to webhooks."""

import hmac
import json

from brokers.core import clock
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.channels.outgoing import post, summarize_response_or_raise
from brokers.notifications.channels.webhook.settings import Webhook
from brokers.notifications.channels.webhook.template import build_default_payload, render_body
from brokers.notifications.message import Message


def send_webhook(webhook: Webhook, message: Message, key: str) -> str:
    """Post a message to the webhook. Raises DeliveryError unless the response is 2xx."""
    content = _render_content(webhook, message, key)
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    if webhook.header:
        headers[webhook.header] = webhook.header_value
    if webhook.signing_secret:
        headers["Warren-Signature"] = sign_body(webhook.signing_secret, content, int(clock.now_s()))
    response = post(webhook.url, content, headers, webhook.ca_pem)
    # Some webhooks confirm with a web page, and a retry would notify again.
    return summarize_response_or_raise(webhook.url, response, allow_web_page=True)


def _render_content(webhook: Webhook, message: Message, key: str) -> bytes:
    if not message.is_simplified:
        return render_body(webhook.template, message, key)
    # The receiver may understand only the template's format, so the default payload is the last resort.
    content = run_part("Webhook template", 0, lambda: render_body(webhook.template, message, key), default=None)
    return content or json.dumps(build_default_payload(message, key)).encode()


def sign_body(secret: str, content: bytes, at_s: int) -> str:
    """Return the Warren-Signature header, a timestamp and an HMAC such as `t=1700000000,v1=…`."""
    signed = hmac.digest(secret.encode(), f"{at_s}.".encode() + content, "sha256")
    return f"t={at_s},v1={signed.hex()}"
