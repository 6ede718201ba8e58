"""The shop pays its merchants out. Some payouts fail, and wait in a dead-letter queue that is worth a replay.

Every few minutes the payment provider is away for a while: a replay mends what failed then. A payout in a currency that
the shop has no rate for fails each time, and comes back. Now and then one is rejected without a word.
"""

from __future__ import annotations

import json
import random
import threading
import time
from collections.abc import Callable
from typing import Any

import pika

from dashboard.demo.traffic import messages, paced

QUEUE = "payments.payout"
EXCHANGE, KEY = "payments", "payout.requested"
# The provider is away for the first seconds of each span, so that there are dead letters soon after the start.
_AWAY_EVERY_S, _AWAY_FOR_S = 300, 20
_RATES = {"EUR": 1.0, "USD": 1.08, "GBP": 0.86}
# One payout of so many is in a currency without a rate, one is rejected without a cause.
_ODD_CURRENCY_EVERY, _SILENT_EVERY = 25, 60
_ATTEMPT = "x-attempt"


class ProviderUnavailableError(Exception):
    """The payment provider does not take payouts at the moment."""


class UnsupportedCurrencyError(Exception):
    """The shop has no rate for a currency."""


def marketplace(connection: pika.BlockingConnection, chance: random.Random, over: threading.Event) -> None:
    """Publish a payout a second, with confirms."""
    channel = connection.channel()
    channel.confirm_delivery()
    for number in paced(connection, over, lambda: 1.0):
        odd = number % _ODD_CURRENCY_EVERY == 3
        payout = {
            "payout": 70_000 + number,
            "merchant": f"m-{chance.randint(100, 999)}",
            "amount": chance.randint(500, 90_000) / 100,
            "currency": "XAU" if odd else chance.choice(tuple(_RATES)),
        }
        properties = pika.BasicProperties(delivery_mode=2, content_type="application/json", type="payout.requested")
        channel.basic_publish(EXCHANGE, KEY, json.dumps(payout).encode(), properties)


def payer(connection: pika.BlockingConnection, _chance: random.Random, over: threading.Event) -> None:
    """Pay out. What fails is published once more with the exception in its headers; what fails again is rejected."""
    channel = connection.channel()
    channel.confirm_delivery()
    channel.basic_qos(prefetch_count=10)
    began = time.monotonic()
    for taken, (tag, properties, body) in enumerate(messages(channel, QUEUE, over), 1):
        headers: dict[str, Any] = properties.headers or {}
        try:
            pay(json.loads(body), lambda: provider_away(time.monotonic() - began))
        except (ProviderUnavailableError, UnsupportedCurrencyError) as error:
            if _ATTEMPT in headers:
                channel.basic_reject(tag, requeue=False)
                continue
            failure = {"x-exception-type": type(error).__name__, "x-exception-message": str(error), _ATTEMPT: 1}
            properties.headers = {**headers, **failure}
            channel.basic_publish(EXCHANGE, KEY, body, properties)
        else:
            if not headers and taken % _SILENT_EVERY == 45:
                channel.basic_reject(tag, requeue=False)
                continue
        channel.basic_ack(tag)


def pay(payout: dict[str, Any], away: Callable[[], bool]) -> None:
    """Pay one merchant. Raises UnsupportedCurrencyError and ProviderUnavailableError."""
    if payout["currency"] not in _RATES:
        raise UnsupportedCurrencyError(f"No exchange rate for {payout['currency']}")
    if away():
        raise ProviderUnavailableError(f"The payment provider returned 503 for payout {payout['payout']}")


def provider_away(elapsed_s: float) -> bool:
    """Tell whether the payment provider is away, so many seconds after the shop began to pay."""
    return elapsed_s % _AWAY_EVERY_S < _AWAY_FOR_S
