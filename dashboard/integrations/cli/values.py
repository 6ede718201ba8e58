"""Formats metrics from the REST API for terminal tables, and warns if a broker's data is outdated."""

import math
from collections.abc import Callable

from brokers.core.text import formats
from dashboard.core.lag_accuracy import format_lag_with_accuracy
from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import Json, print_to_stderr

UNKNOWN = formats.UNKNOWN


def format_metric(item: Json, name: str, write: Callable[[float], str] = formats.format_count) -> str:
    value = item["figures"].get(name)
    return write(math.nan if value is None else value)


def format_lag(queue: Json) -> str:
    source = queue["figures"].get("lag_source")
    return format_metric(queue, "time_lag", lambda seconds: format_lag_with_accuracy(seconds, source))


def warn_if_broker_data_is_stale(client: Client, broker_id: int) -> None:
    broker = next(broker for broker in client.brokers if broker["id"] == broker_id)
    if broker["state"]["condition"] != "live":
        age = f"The last poll was at {broker['polled_at']}." if broker["polled_at"] else "It has not been polled yet."
        print_to_stderr(f"Warning: {broker['name']} has no current data. {age} {broker['state']['reason']}".strip())
