"""Simulates the demo shop's payouts to merchants, so that the demo has dead letters to replay.

Payouts fail in three ways:

- The payment provider has a short outage every few minutes. These payouts succeed when they are replayed.
- The currency is not supported. These payouts fail every time.
- The consumer rejects a few payouts without recording an error.
"""

import json
import random
import threading
from typing import Any

import pika

from brokers.core import clock
from dashboard.demo.traffic import iter_deliveries, iter_sequence_numbers_at_rate

QUEUE = "payments.payout"
EXCHANGE, KEY = "payments", "payout.requested"
# The provider is down at the start of each interval, so that dead letters appear soon after the demo starts.
_AWAY_EVERY_S, _AWAY_FOR_S = 300, 20
_RATES = {"EUR": 1.0, "USD": 1.08, "GBP": 0.86}
# One in every N payouts has an unsupported currency, or is rejected without an error.
_ODD_CURRENCY_EVERY, _SILENT_EVERY = 25, 60
_ATTEMPT = "x-attempt"


class ProviderUnavailableError(Exception):
    """The payment provider is temporarily not accepting payouts."""


class UnsupportedCurrencyError(Exception):
    """The shop has no exchange rate for a currency."""


def publish_payouts(connection: pika.BlockingConnection, chance: random.Random, over: threading.Event) -> None:
    """Publish one payout per second, with publisher confirms."""
    channel = connection.channel()
    channel.confirm_delivery()
    for number in iter_sequence_numbers_at_rate(connection, over, lambda: 1.0):
        odd = number % _ODD_CURRENCY_EVERY == 3
        payout = {
            "payout": 70_000 + number,
            "merchant": f"m-{chance.randint(100, 999)}",
            "amount": chance.randint(500, 90_000) / 100,
            "currency": "XAU" if odd else chance.choice(tuple(_RATES)),
        }
        properties = pika.BasicProperties(delivery_mode=2, content_type="application/json", type="payout.requested")
        channel.basic_publish(EXCHANGE, KEY, json.dumps(payout).encode(), properties)


def process_payouts(connection: pika.BlockingConnection, _chance: random.Random, over: threading.Event) -> None:
    """Republish a failed payout with the exception in its headers. If it fails again, reject it."""
    channel = connection.channel()
    channel.confirm_delivery()
    channel.basic_qos(prefetch_count=10)
    began = clock.monotonic()
    for taken, (tag, properties, body) in enumerate(iter_deliveries(channel, QUEUE, over), 1):
        headers: dict[str, Any] = properties.headers or {}
        # The tour promises that a replay succeeds, so replayed payouts don't run into the next outage.
        is_replayed = any(str(name).startswith("x-warren-") for name in headers)
        try:
            pay_merchant(
                json.loads(body), provider_down=not is_replayed and is_provider_down(clock.monotonic() - began)
            )
        except (ProviderUnavailableError, UnsupportedCurrencyError) as error:
            if _ATTEMPT in headers:
                channel.basic_reject(tag, requeue=False)
                continue
            failure = {"x-exception-type": type(error).__name__, "x-exception-message": str(error), _ATTEMPT: 1}
            properties.headers = {**headers, **failure}
            channel.basic_publish(EXCHANGE, KEY, body, properties)
        except ValueError, KeyError, TypeError:
            # A user edited or published a message that is not a payout.
            channel.basic_reject(tag, requeue=False)
            continue
        else:
            if not headers and taken % _SILENT_EVERY == 45:
                channel.basic_reject(tag, requeue=False)
                continue
        channel.basic_ack(tag)


def pay_merchant(payout: dict[str, Any], *, provider_down: bool) -> None:
    """Simulate a payout. Raises UnsupportedCurrencyError or ProviderUnavailableError."""
    if payout["currency"] not in _RATES:
        raise UnsupportedCurrencyError(f"No exchange rate for {payout['currency']}")
    if provider_down:
        status = 503 if int(payout["payout"]) % 4 else 504
        raise ProviderUnavailableError(f"The payment provider returned {status} for payout {payout['payout']}")


def is_provider_down(elapsed_s: float) -> bool:
    """`elapsed_s` is the time since payouts started."""
    return elapsed_s % _AWAY_EVERY_S < _AWAY_FOR_S
