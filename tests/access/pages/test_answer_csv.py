"""A CSV export says what its page says."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from tests.access.pages.conftest import row
from tests.access.pages.test_objects import rows
from tests.access.pages.test_page import page, words
from tests.support.builders import make_user
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.warren.pages import signed_in

PATTERN = r"^payments(\.dlq)?$"
PURGE = {"vhost": "shop", "operation": "queue.purge", "queue": "payments"}


@pytest.fixture(autouse=True)
def payments(cluster: SimulatedCluster) -> None:
    definitions = cluster.refuses["/api/definitions"][1]
    definitions["users"].append({"name": "=payer", "tags": ""})
    definitions["permissions"].append(row("=payer", "shop", "", r"^amq\.default$", PATTERN))
    definitions["queues"].append({"name": "payments", "vhost": "shop"})


def download(client: Client, html: str, label: str) -> list[dict[str, str]]:
    return rows(client.get(unescape(re.search(rf'href="([^"]*)" download>{label}<', html)[1])).text)


def test_queue_export_has_the_patterns_and_administrators_of_its_page(operator: Client, shop: Broker) -> None:
    html = page(operator, shop, "/object", vhost="shop", queue="payments")
    exported = {one["user"]: one for one in rows(page(operator, shop, "/object", **PURGE, format="csv"))}

    assert f"'{PATTERN}'" in exported["'=payer"]["read_and_purge_why"]
    assert f"'{PATTERN}'" in unescape(html)
    assert "can grant itself any permission: guest" in words(html)
    assert exported["guest"]["read_and_purge"] == "can_grant"


def test_answer_exports_everyone_that_it_names(shop: Broker) -> None:
    root = signed_in(make_user("root", Role.ADMINISTRATOR))
    html = page(root, shop, **PURGE)

    exported = [one for one in download(root, html, "CSV of this answer") if one["type"] != "note"]

    assert [(one["user"], one["may"], one["type"]) for one in exported] == [
        ("'=payer", "yes", "rabbitmq_user"),
        ("deploy", "yes", "rabbitmq_user"),
        ("guest", "can_grant", "rabbitmq_user"),
        ("root", "open", "member"),
    ]
    assert exported[0]["why"] == f"read {PATTERN} matches queue payments."
    assert exported[0]["why"] in words(html)
    assert all(one.items() >= PURGE.items() for one in exported)
    assert "operation" not in re.search(r'href="([^"]*)" download>CSV<', html)[1]


def test_answer_for_one_user_exports_its_verdict_and_notes(operator: Client, shop: Broker) -> None:
    html = page(operator, shop, **{**PURGE, "queue": "=missing"}, user="billing")
    verdict, note = download(operator, html, "CSV of this answer")
    assert (verdict["user"], verdict["queue"], verdict["may"]) == ("billing", "'=missing", "no")
    assert note["why"] == "There is no queue =missing yet."


def test_invalid_question_exports_nothing_else(operator: Client, shop: Broker) -> None:
    assert "There is no vhost" in page(operator, shop, **{**PURGE, "vhost": "nowhere"}, format="csv")


def test_default_exchange_can_be_named_by_its_label(operator: Client, shop: Broker) -> None:
    label = {"vhost": "shop", "exchange": "(AMQP default)"}
    said = words(page(operator, shop, **label, user="=payer", operation="basic.publish"))
    assert ("Yes. =payer can publish to the default exchange" in said, "There is no" in said) == (True, False)
    assert "does not exist" not in page(operator, shop, "/object", **label)
