"""Posts notifications to Alertmanager, with one alert per affected object.

Alertmanager identifies an alert by its labels, so the labels must not change while the alert is firing.

Alertmanager also resolves an alert once its `endsAt` time has passed. To keep an alert firing, Warren regularly resends
it with `endsAt` a few minutes in the future.
"""

import datetime as dt
import logging
import re
from base64 import b64encode
from collections.abc import Hashable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated, override

import msgspec

from brokers.alerts.models import RESERVED_LABELS
from brokers.core import clock
from brokers.notifications.channels.base import Authorities, DeliveryError, Password, Settings, Username
from brokers.notifications.channels.checks import (
    get_ca_certificate_error,
    get_credential_errors,
    get_url_error,
    get_url_origin,
)
from brokers.notifications.channels.connection_check import check_url
from brokers.notifications.channels.outgoing import post
from brokers.notifications.message import AlertedObject, Message
from brokers.rabbitmq.endpoint import format_host_port

logger = logging.getLogger(__name__)

REPEAT_MS = 60_000
HOLDS_MS = 5 * REPEAT_MS
MAX_URLS = 10
_SEPARATOR = re.compile(r"[\s,]*\n[\s,]*|[\s,]+(?=https?://)")


class Alertmanager(Settings, frozen=True, kw_only=True):
    """Alertmanager's URLs and credentials."""

    name = "alertmanager"
    label = "Alertmanager"
    summary = (
        "Send alerts to Prometheus Alertmanager. "
        "Each affected queue, exchange, vhost, node or broker gets its own alert."
    )
    repeat_ms = REPEAT_MS

    url: Annotated[
        str,
        msgspec.Meta(
            title="URLs",
            description="Enter one URL per line, such as http://alertmanager.example.org:9093. For an Alertmanager "
            "cluster, enter the URL of each instance. Don’t use a load balancer.",
            max_length=2000 * MAX_URLS,
            extra={"input": "long"},
        ),
    ]
    username: Username = ""
    password: Password = ""
    ca_pem: Authorities = ""

    @property
    def urls(self) -> list[str]:
        return list(dict.fromkeys(_SEPARATOR.split(self.url.strip(", \n"))))

    @override
    def validate(self) -> dict[str, str]:
        return {
            "url": _get_url_list_error(self.urls),
            **get_credential_errors(self.username, self.password),
            "ca_pem": get_ca_certificate_error(self.ca_pem),
        }

    @override
    def is_pager(self) -> bool:
        return True

    @override
    def get_destination_of_secrets(self) -> Hashable:
        return frozenset(map(get_url_origin, self.urls)), self.ca_pem

    @override
    def describe(self) -> str:
        return ", ".join(self.urls)

    @override
    def check(self) -> None:
        with ThreadPoolExecutor(len(self.urls)) as pool:
            list(pool.map(lambda url: check_url(url, self.ca_pem), self.urls))

    @override
    def send(self, message: Message, key: str) -> str:
        """Post a notification to all instances in parallel.

        Raises DeliveryError if all instances fail, or if any instance fails for a test notification. Partial failures
        are otherwise tolerated, because firing alerts are resent regularly.
        """
        headers = {"Content-Type": "application/json", "Idempotency-Key": key}
        if self.username:
            pair = f"{self.username}:{self.password}".encode()
            headers["Authorization"] = f"Basic {b64encode(pair).decode()}"
        content = msgspec.json.encode(list(build_alerts(message, clock.now_ms())))

        def post_to_instance(base: str) -> str | DeliveryError:
            url = f"{base.rstrip('/').removesuffix('/api/v2')}/api/v2/alerts"
            try:
                return post(url, content, headers, self.ca_pem)
            except DeliveryError as error:
                return error

        with ThreadPoolExecutor(len(self.urls)) as pool:
            results = list(pool.map(post_to_instance, self.urls))
        errors = [result for result in results if isinstance(result, DeliveryError)]
        summary = " ".join(map(str, results))
        if len(errors) == len(results) or (errors and message.status == "test"):
            refused = all(error.result.is_refused for error in errors)
            raise DeliveryError(summary, is_refused=refused, again_ms=min(error.result.again_ms for error in errors))
        for url, result in zip(self.urls, results, strict=True):
            if isinstance(result, DeliveryError):
                # The error has the response body, which can quote text from messages.
                host = format_host_port(url)
                logger.warning("Alertmanager %s didn't receive the alerts. Send a test for details.", host)
        return summary


def _get_url_list_error(urls: list[str]) -> str:
    if len(urls) > MAX_URLS:
        return f"Enter at most {MAX_URLS} URLs."
    for number, url in enumerate(urls, 1):
        problem = get_url_error(url) or (
            "Remove the query string or fragment from the URL." if {*"?#"} & {*url} else ""
        )
        if problem:
            return f"URL {number}: {problem}" if len(urls) > 1 else problem
    return ""


def build_alerts(message: Message, now_ms: int) -> Iterator[dict[str, object]]:
    """Yield an alert for each listed object, and one that reports how many objects were left out, if any."""
    shared = {"alertname": message.rule or message.title, "severity": message.severity, "broker": message.broker}
    for subject in message.objects:
        severity = subject.severity or message.severity
        labels = {**shared, "severity": severity, "kind": subject.kind, "vhost": subject.vhost, "object": subject.name}
        labels["alertname"] = subject.first_rule or labels["alertname"]
        labels["broker"] = subject.first_broker or message.broker
        if subject.kind == "broker" and subject.name == message.broker:
            labels["object"] = labels["broker"]
        labels["failure_group"] = str(subject.failure_group or "")
        yield _build_alert(message, labels, subject.line, now_ms, subject)
    if not message.objects:
        yield _build_alert(message, shared, message.title, now_ms)
    elif message.count > len(message.objects):
        text = f"{message.count - len(message.objects):,} more"
        yield _build_alert(message, {**shared, "object": "(more)"}, text, now_ms)


def _compute_alert_end_time(message: Message, subject: AlertedObject | None, now_ms: int) -> int:
    if message.is_resolved:
        return min(subject.ended_ms if subject and subject.ended_ms else message.at_ms, now_ms)
    return now_ms + HOLDS_MS


def _build_alert(
    message: Message, labels: dict[str, str], summary: str, now_ms: int, subject: AlertedObject | None = None
) -> dict[str, object]:
    ends_ms = _compute_alert_end_time(message, subject, now_ms)
    owned, fired_ms = subject or message, subject.fired_ms if subject else None
    labels = {name: text for name, text in owned.labels.items() if name not in RESERVED_LABELS} | labels
    # Unlike the label, the annotation follows a change of owner.
    annotations = {"summary": summary, "note": message.note, "team": owned.team, "runbook_url": owned.runbook}
    annotations |= {"advice": message.advice, "description": message.text if message.count == 1 else ""}
    return {
        # Alertmanager treats an empty label as missing.
        "labels": {name: text for name, text in labels.items() if text},
        "annotations": {name: text for name, text in annotations.items() if text},
        "endsAt": _format_timestamp(ends_ms),
        # Without `startsAt`, Alertmanager uses `endsAt`, which may be in the future.
        "startsAt": _format_timestamp(min(fired_ms or message.at_ms, ends_ms)),
        **({"generatorURL": message.link} if message.link else {}),
    }


def _format_timestamp(at_ms: int) -> str:
    return dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC).isoformat()
