"""The page of definitions: comparing two files or two brokers, and what it refuses."""

from __future__ import annotations

import json
from typing import Any

import pytest
from django.core.files.uploadedfile import SimpleUploadedFile
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.pages import definitions
from tests.collect.conftest import Tick, register
from tests.support.brokers import TestBroker
from tests.support.builders import make_broker, make_user
from tests.support.misbehaving import answers, misbehaving
from tests.support.pages import Page, signed_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Tick, tick: Tick) -> Broker:
    found = register(any_broker)
    read(found)
    tick(found)
    return found


@pytest.fixture
def admin() -> Client:
    return signed_in(make_user("root", Role.ADMINISTRATOR))


def with_queues(*names: str) -> dict[str, Any]:
    return {"queues": [{"name": name, "durable": True, "auto_delete": False, "arguments": {}} for name in names]}


def file(content: Any) -> SimpleUploadedFile:
    return SimpleUploadedFile(
        "definitions.json", content if isinstance(content, bytes) else json.dumps(content).encode()
    )


def send(client: Client, broker: Broker, **fields: Any) -> Page:
    return Page(client.post(f"/brokers/{broker.pk}/definitions", fields, follow=True))


def test_two_files_are_compared_and_not_imported(shop: Broker, admin: Client, vhost: str) -> None:
    page = send(admin, shop, vhost=vhost, file=file(with_queues("a", "both")), second=file(with_queues("b", "both")))
    assert "1 the same New 1 · queue a" in page.text
    assert "Only in the second file 1 · queue b" in page.text
    assert "Import what is ticked" not in page.text


def test_a_queue_of_another_broker_is_imported(shop: Broker, admin: Client, any_broker: TestBroker, vhost: str) -> None:
    with misbehaving(answers(with_queues("refunds"))) as server:
        staging = make_broker("staging", management_url=server.url)
        page = send(admin, shop, vhost=vhost, source=f"broker:{staging.pk}")
        assert "New Not on the broker 1 queue refunds" in page.text
        assert "1 of 1 changes made." in page.press("Import what is ticked").text
    assert [one["name"] for one in any_broker.api("GET", f"queues/{vhost}")] == ["refunds"]


def test_it_says_why_a_file_is_not_imported(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    good = with_queues("refunds")
    assert "This is no definitions file." in send(admin, shop, vhost=vhost, file=file(b"queues: []")).text
    assert "The second file is no definitions" in send(admin, shop, vhost=vhost, file=file(good), second=file([])).text
    assert "Nothing was ticked." in send(admin, shop, vhost=vhost, file=file(good), **{"import": "1"}).text
    assert "There is no such copy any more." in send(admin, shop, vhost=vhost, source="copy:7").text
    monkeypatch.setattr(definitions, "_MOST_BYTES", 1_000_000)
    assert "The file is larger than 1 MB." in send(admin, shop, vhost=vhost, file=file(b" " * 1_000_001)).text
    assert any_broker.api("GET", f"queues/{vhost}") == []


def test_the_administrator_of_one_vhost_is_offered_no_parameters(shop: Broker, admin: Client, vhost: str) -> None:
    limit = {"component": "vhost-limits", "name": "limits", "value": {"max-queues": 7}}
    document = {**with_queues("refunds"), "parameters": [limit]}
    assert "parameter limits" in send(admin, shop, vhost=vhost, file=file(document)).text
    limited = signed_in(make_user("ada", (Role.ADMINISTRATOR, shop, vhost)))
    offered = send(limited, shop, vhost=vhost, file=file(document)).text
    assert "queue refunds" in offered
    assert "parameter limits" not in offered
