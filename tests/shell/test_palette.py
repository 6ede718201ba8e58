"""Command palette results, and their filtering by permission."""

import html
import re

import pytest
from django.test import Client

from brokers.access import history
from brokers.access.models import AccessSeen
from brokers.access.records import Key, RecordKind
from brokers.alerts.models import Rule
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.structs import Policy
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Grant, Pin, Role, User
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


def polled(name: str, *queues: str) -> Broker:
    broker = make_broker(name)
    vhosts = ("mine", "theirs")
    policies = {vhost: (Policy(name=f"cap-{vhost}", vhost=vhost, pattern=".*", definition={}),) for vhost in vhosts}
    tables = {
        Kind.VHOST: [SnapshotObject("", vhost, {}, VhostDetail(policies=policies[vhost])) for vhost in vhosts],
        Kind.EXCHANGE: [SnapshotObject("mine", "amq.topic", {}), SnapshotObject("mine", "events", {})],
        Kind.QUEUE: [
            *(snapshot_queue(vhost, queue, ready=1200) for vhost in vhosts for queue in queues),
            SnapshotObject("mine", "orders.stream", {}, QueueDetail(type="stream")),
        ],
    }
    append_snapshot(broker, tables)
    keys = [Key(RecordKind.USER, f"reports-{vhost}") for vhost in vhosts]
    keys += [Key(RecordKind.PERMISSIONS, f"reports-{vhost}", vhost) for vhost in vhosts]
    AccessSeen.objects.create(broker=broker, at_ms=1, records=history.pack_records({key: {} for key in keys}))
    return broker


def options(user: User, search: str, **scope: str | int) -> dict[str, str]:
    """Return each option's text with its opening tag, in order."""
    client = Client()
    client.force_login(user)
    page = client.get("/find/suggestions", {"q": search, **scope}).text
    return {
        " ".join(html.unescape(re.sub(r"<[^>]+>", " ", text)).split()): html.unescape(tag)
        for tag, text in re.findall(r"<a ([^>]+)>(.*?)</a>", page, re.DOTALL)
    }


def test_finds_pages_objects_and_actions() -> None:
    shop, admin = polled("shop", "orders.export"), make_user("admin", Role.ADMINISTRATOR)
    Rule.objects.create(name="Export backlog", measure="ready", kind="queue", above=1, changed_ms=1)
    Pin.objects.create(user=admin, kind="view", name="Stuck queues", path="/queues")
    url = f"/brokers/{shop.pk}"
    for search, first, link in (
        ("policies", "Topology › Policies", f'{url}/policies?vhost=mine"'),
        ("orders.export", "orders.export Queue 1,200 ready", f'{url}/queue?vhost=mine&name=orders.export"'),
        ("cap", "cap-mine Policy", "/policy?vhost=mine&name=cap-mine"),
        ("reports", "reports-mine RabbitMQ user", f"{url}/access/user?name=reports-mine"),
        ("backlog", "Export backlog Alert rule", "/alerts/rules/"),
        ("stuck", "Stuck queues Saved view", '"/queues"'),
        ("new queue", "Declare queue…", f'{url}/queues/new?vhost=mine" data-dialog'),
        ("purge", "Purge orders.export…", 'queue.purge?vhost=mine&name=orders.export" data-dialog'),
        ("orders pur", "Purge orders.export…", "queue.purge"),
        ("> export", "Export definitions", f"{url}/definitions/export?vhost=mine"),
    ):
        text, tag = next(iter(options(admin, search, vhost="mine").items()))
        assert text.startswith(first), search
        assert link in tag, search


def test_results_from_the_selected_broker_come_first() -> None:
    production, staging = polled("a-prod", "orders"), polled("b-staging", "orders")
    Broker.objects.filter(pk=production.pk).update(production=True)
    found = list(options(make_user("v", Role.VIEWER), "orders", broker=staging.pk, vhost="theirs"))
    assert found[:2] == ["orders Queue 1,200 ready", "orders Queue 1,200 ready vhost mine"]
    assert "orders Queue 1,200 ready a-prod Production / theirs" in found


def test_exact_match_is_kept_when_results_are_truncated() -> None:
    here = polled("here", *(f"jobs.{number}" for number in range(20)))
    polled("there", "jobs")
    found = list(options(make_user("v", Role.VIEWER), "jobs", broker=here.pk, vhost="mine"))
    assert len(found) == 8
    assert found[5].startswith("jobs Queue 1,200 ready there")
    assert found[7] == "Show all 42 results"


def test_palette_offers_only_permitted_objects_and_actions() -> None:
    shop = polled("shop", "orders")
    polled("hidden", "orders")
    Rule.objects.create(name="Export backlog", measure="ready", kind="queue", above=1, changed_ms=1)
    viewer, operator = make_user("v", (Role.VIEWER, shop, "mine")), make_user("o", (Role.OPERATOR, shop, "mine"))
    for search in ("purge", "delete", "peek", "reports", "backlog", "members", ">", "theirs", "hidden"):
        assert not options(viewer, search), search
    assert not options(operator, "purge")
    Grant.objects.filter(user=operator).update(may_purge=True)
    assert list(options(operator, "purge")) == ["Purge orders… Asks for confirmation vhost mine"]
    assert list(options(operator, "reports")) == ["reports-mine RabbitMQ user"]
    assert list(options(operator, "cap")) == ["cap-mine Policy vhost mine"]


def test_every_link_opens() -> None:
    polled("shop", "orders.dlq")
    admin, client = make_user("admin", Role.ADMINISTRATOR), Client()
    client.force_login(admin)
    assert list(options(admin, "delete amq")) == ["Search failed messages for “delete amq”"]
    tags = [tag for search in (">", "publish", "bind", "peek") for tag in options(admin, search, vhost="mine").values()]
    for tag in tags:
        url = re.findall(r'href="([^"]+)"', tag)[0]
        # The export needs a running broker.
        assert "export" in url or client.get(url).status_code == 200, url
