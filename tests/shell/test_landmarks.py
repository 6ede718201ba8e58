"""Screen reader basics: one h1, unique landmarks, and accessible names that include the visible text."""

from collections import Counter
from html.parser import HTMLParser
from typing import Any

import pytest
from django.test import Client

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail, NodeDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
VOID = frozenset({"input", "meta", "link", "br", "img", "hr", "path", "use", "circle", "rect", "ellipse", "line"})
PAGES = (
    "/",
    "/queues",
    "/find?q=orders",
    "/brokers/{id}",
    "/brokers/{id}/queues",
    "/brokers/{id}/queue?vhost=/&name=orders",
    "/charts",
    "/charts?s=ready:queue:{id}:%2F:orders",
    "/dead-letters",
    "/archive",
    "/replays",
    "/timeline",
    "/report",
    "/settings/brokers",
    "/settings/brokers/add",
    "/settings/brokers/{id}",
    "/settings/brokers/{id}/remove",
    "/settings/messages",
    "/settings/members",
    "/settings/members/add",
    "/settings/audit",
    "/account/password",
    "/account/tokens",
    "/components",
    "/no-such-page",
)


class AccessibilityParser(HTMLParser):
    """Collects a page's elements with their accessible names and visible text."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.open: list[dict[str, Any]] = []
        self.all: list[dict[str, Any]] = []
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        one = {**{name: value or "" for name, value in attrs}, "tag": tag, "text": ""}
        self.all.append(one)
        if tag not in VOID:
            self.open.append(one)

    def handle_endtag(self, tag: str) -> None:
        while self.open and self.open.pop()["tag"] != tag:
            pass

    def handle_data(self, data: str) -> None:
        hidden = any("aria-hidden" in one or one["tag"] in {"script", "template", "noscript"} for one in self.open)
        for one in () if hidden else self.open:
            one["text"] += data

    def text(self, element: dict[str, Any]) -> str:
        return " ".join(str(element["text"]).split())

    def name(self, element: dict[str, Any]) -> str:
        ids = element.get("aria-labelledby", "").split()
        return element.get("aria-label") or " ".join(self.text(one) for one in self.all if one.get("id") in ids)

    def landmarks(self) -> list[tuple[str, str]]:
        """Return the role and name of each landmark."""
        roles = {"section": "region", "nav": "navigation", "aside": "complementary"}
        found = [(one.get("role") or roles.get(one["tag"], ""), self.name(one)) for one in self.all]
        return [
            (role, name)
            for role, name in found
            if role == "search" or (name and role in {"region", "navigation", "complementary"})
        ]


@pytest.fixture
def broker() -> Broker:
    made = make_broker("shop")
    append_snapshot(
        made,
        {
            Kind.NODE: [SnapshotObject("", "rabbit@shop", {"running": 1}, NodeDetail())],
            Kind.VHOST: [SnapshotObject("", "/", {"ready": 1, "queues": 1}, VhostDetail())],
            Kind.EXCHANGE: [SnapshotObject("/", "orders", {"published": 1}, ExchangeDetail(type="topic"))],
            Kind.QUEUE: [snapshot_queue("/", "orders", ready=1, unacked=0, consumers=0)],
        },
        whole={"ready": 1, "unacked": 0, "queues": 1},
    )
    return made


def faults(page: str) -> list[str]:
    heard = AccessibilityParser(page)
    tops = [heard.text(one) for one in heard.all if one["tag"] == "h1"]
    found = [] if len(tops) == 1 else [f"headings: {tops}"]
    twice = [one for one, count in Counter(heard.landmarks()).items() if count > 1]
    found += [f"two of {kind} “{name}”" for kind, name in twice]
    for one in heard.all:
        label, seen = one.get("aria-label", "").casefold(), heard.text(one).casefold()
        if one["tag"] in {"a", "button"} and label and seen not in label:
            found.append(f"“{seen}” is heard as “{label}”")
    return found


def test_every_page_passes_accessibility_checks(broker: Broker) -> None:
    client = Client()
    assert faults(read_html(client.get("/account/sign-in"))) == []
    client.force_login(make_user(None, Role.ADMINISTRATOR))
    found = {path: faults(read_html(client.get(path.format(id=broker.pk)))) for path in PAGES}
    assert {path: said for path, said in found.items() if said} == {}


def test_tokens_page_links_to_the_openapi_document() -> None:
    client = Client()
    client.force_login(make_user(None, Role.VIEWER))
    assert 'href="/api/v1/openapi.json"' in client.get("/account/tokens").content.decode()
    assert client.get("/api/v1/openapi.json").json()["openapi"].startswith("3.1")
