"""Every URL requires sign-in and reveals nothing that the user may not see.

The URLs come from the resolver, so new ones are covered automatically.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from urllib.parse import quote_plus, urlencode

import pytest
from django.db import transaction
from django.test import Client
from django.urls import URLPattern, URLResolver, get_resolver
from pytest_django import DjangoDbBlocker

from brokers.alerts.models import Alert, Rule
from brokers.alerts.silences import create_silence
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.dashboards.models import Dashboard
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = pytest.mark.django_db
# Public URLs: sign-in pages and health probes.
OPEN = {
    "account/invitation/1",
    "account/sso/callback",
    "account/sso/sign-in",
    "account/sign-in",
    "account/sign-out",
    "healthz",
    "readyz",
}
# Values for named path parameters. All other parameters are numbers.
NAMES = {"vhost": "theirs", "name": "secret-queue"}
# Pages whose static example text would be mistaken for a leak.
WORDS = {"components", "manual/", "api/v1/openapi.json"}
# Query strings for URLs that take object names as query parameters.
QUERIES = (
    {},
    {"vhost": "theirs", "name": "secret-queue", "q": "secret", "measure": "ready"},
    {"kind": "queue", "vhost": "theirs", "name": "secret-queue", "metrics": "ready"},
    {"kind": "node", "name": "rabbit@secret-node", "measure": "memory_used"},
    {"s": "ready:queue:1:theirs:secret-queue", "top": "3:ready:max:queue:1"},
    {"kind": "broker", "q": "7654321", "name": "secret"},
)
SECRETS = ("theirs", "secret", "7654321", "7,654,321", "127.4.0.12", "watcher-of-it")


def list_urls() -> list[str]:
    paths = _walk_patterns(get_resolver().url_patterns, "")
    return sorted({re.sub(r"<(?:\w+:)?(\w+)>", lambda place: NAMES.get(place[1], "1"), path) for path in paths})


def _walk_patterns(patterns: list[URLPattern | URLResolver], before: str) -> Iterator[str]:
    for one in patterns:
        path = before + str(one.pattern)
        if isinstance(one, URLResolver):
            yield from _walk_patterns(one.url_patterns, path)
        else:
            yield path


ADDRESSES = list_urls()


@pytest.fixture(scope="module")
def stored_shop(django_db_setup: None, django_db_blocker: DjangoDbBlocker) -> Iterator[Broker]:
    """The broker `shop` and its rows, stored once. Each test runs in a nested transaction."""
    with django_db_blocker.unblock(), transaction.atomic():
        yield _store_shop()
        transaction.set_rollback(True)


@pytest.fixture
def shop(stored_shop: Broker) -> Broker:
    """A freshly polled broker on which the limited user may see only the vhost `mine`."""
    now_ms = time.time_ns() // 1_000_000
    PollState.objects.filter(broker=stored_shop).update(last_tick_ms=now_ms, last_ok_ms=now_ms)
    return Broker.objects.get(pk=stored_shop.pk)


def _store_shop() -> Broker:
    # The URLs use the ID 1, and PostgreSQL sequences are not reset between tests.
    broker = make_broker("shop", pk=1, management_url="http://127.4.0.12:15672", username="watcher-of-it", password="x")
    now_ms = time.time_ns() // 1_000_000
    for at_ms in (now_ms - 5_000, now_ms):
        tables = {
            Kind.QUEUE: [
                snapshot_queue("mine", "orders", ready=7, consumers=0),
                snapshot_queue("theirs", "secret-queue", ready=7_654_321, consumers=0),
            ],
            Kind.EXCHANGE: [SnapshotObject("theirs", "secret-exchange", {"published": at_ms})],
            Kind.VHOST: [
                SnapshotObject("", name, {"ready": 7, "published": 1}, VhostDetail()) for name in ("mine", "theirs")
            ],
            Kind.NODE: [
                SnapshotObject("", "rabbit@secret-node", {"running": 1, "memory_used": 7_654_321}, NodeDetail())
            ],
        }
        append_snapshot(broker, tables, whole={"ready": 7_654_328, "connections": 7_654_321}, at_ms=at_ms)
    BrokerEvent.objects.create(broker=broker, at_ms=now_ms, kind="x", severity="warning", title="secret event")
    Annotation.objects.create(pk=1, at_ms=now_ms, text="secret", kind="note", broker=broker, vhost="theirs", who="x")
    Annotation.objects.create(pk=2, at_ms=now_ms, text="for all", kind="note", broker=broker, vhost=None, who="x")
    AuditEntry.objects.create(
        who="x", via="page", action="broker.edit", broker=broker, subject="secret", vhost="theirs"
    )
    _create_hidden_alerts(broker, now_ms)
    chart = "s=ready:queue:1:mine:orders&s=drop_rate:exchange:1:theirs:secret-exchange&top=3:ready:max:queue:1"
    panel = {"id": "1", "title": "", "author": None, "chart": chart}
    Dashboard.objects.create(pk=1, name="Wall", shared=True, stored_panels=[panel])
    PollState.objects.filter(broker=broker).update(unknown={"node.running": "secret reason on 127.4.0.12"})
    return broker


def _create_hidden_alerts(broker: Broker, now_ms: int) -> None:
    """Create firing alerts on objects that the limited user may not see."""
    lag, node = (
        Rule.objects.create(name=name, measure=measure, kind=kind, above=0, note="secret", changed_ms=now_ms)
        for name, measure, kind in (("Lag", "time_lag", "queue"), ("Memory", "memory_alarm", "node"))
    )
    for rule, vhost, name in ((lag, "theirs", "secret-queue"), (node, "", "rabbit@secret-node")):
        alert = Alert.objects.create(
            rule=rule,
            broker=broker,
            kind=rule.kind,
            slot=1,
            vhost=vhost,
            object=name,
            severity="warning",
            state="firing",
            began_ms=now_ms,
            fired_ms=now_ms,
        )
        alert.changes.create(at_ms=now_ms, after="firing")
    create_silence(reason="secret reason", ends_ms=now_ms + 3_600_000, by_whom="x", broker="shop", vhost="theirs")


def test_urls_are_collected_from_the_resolver() -> None:
    assert len(ADDRESSES) > 40
    assert not [one for one in ADDRESSES if "<" in one and "api/v1" not in one]
    assert "brokers/1/queue/points" in ADDRESSES


@pytest.mark.slow
def test_every_url_requires_sign_in(shop: Broker) -> None:
    for address in ADDRESSES:
        for method in ("get", "post") if address not in OPEN else ():
            answer = getattr(Client(), method)(f"/{address}")
            assert answer.status_code in {302, 401, 405}, (method, address)
            if answer.status_code == 302:
                assert answer.headers["Location"].startswith("/account/sign-in"), (method, address)


@pytest.mark.slow
@pytest.mark.parametrize("sees", [True, False])
@pytest.mark.timeout(900)
def test_no_url_leaks_hidden_data(shop: Broker, sees: bool) -> None:
    person = make_user("limited", (Role.OPERATOR, shop, "mine")) if sees else make_user("nobody")
    token = tokens.create_token(person, "test")[0]
    told = []
    for address in ADDRESSES:
        if address not in WORDS:
            # Roll back each URL's changes before requesting the next.
            before = transaction.savepoint()
            told += _find_leaks(address, person, token, sees=sees)
            transaction.savepoint_rollback(before)
    assert told == []


def _find_leaks(address: str, person: User, token: str, *, sees: bool) -> list[str]:
    """Request a URL with every method and query, and return the hidden values found in the responses."""
    client = Client()
    client.force_login(person)
    headers = {"Authorization": f"Bearer {token}"} if address.startswith("api/") else {}
    found = []
    for method in ("get", "post"):
        # POST views parse the query string the same way as GET views, if at all.
        for query in QUERIES if method == "get" else QUERIES[:2]:
            asked = f"/{address}?{urlencode(query)}"
            answer = getattr(client, method)(asked, headers=headers)
            # 503 means that the broker is unreachable.
            assert answer.status_code < 500 or answer.status_code == 503, asked
            body = b"".join(answer.streaming_content) if answer.streaming else answer.content
            text = body.decode()
            # Responses may echo the request's own values.
            asked_for = {*query.values(), *map(quote_plus, query.values()), *NAMES.values(), urlencode(query)}
            for given in sorted(asked_for, key=len, reverse=True):
                text = text.replace(given, "") if len(given) > 3 else text
            # A user without access to the broker must not see its name either.
            secrets = SECRETS if sees or "shop" in asked else (*SECRETS, "shop")
            found += [f"{method} {asked} tells {one}" for one in secrets if one in text]
            if answer.status_code == 405:  # regardless of the query
                break
    return found
