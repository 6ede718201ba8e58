"""Late figures are said in one way: above every page that shows the broker, and in its live updates."""

from __future__ import annotations

import html
import re
from typing import Any

import pytest
from django.test import Client

from brokers.collect.models import PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.last_readings import LastReadings, TierReading
from brokers.collect.pacing.poll_schedule import Tier
from brokers.leases import now_ms
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from dashboard.live.topics import TOPICS
from tests.support.builders import append_snapshot, make_broker, make_user, seen_queue

pytestmark = pytest.mark.django_db

PAGES = ("/", "/charts", "/settings/collector")
OWN_PAGES = ("/queues", "/queue?vhost=mine&name=orders")


def polled(name: str, age_s: int, **state: Any) -> Broker:
    """A broker whose newest figures are so old. Those of a few seconds are on time, however long a test takes."""
    broker = make_broker(name, cadence_s=300 if age_s < 10 else 5)
    at_ms = now_ms() - age_s * 1000
    append_snapshot(broker, {Kind.QUEUE: [seen_queue("mine", "orders", ready=7)]}, whole={"ready": 7}, at_ms=at_ms)
    state = {"claimed_until_ms": now_ms() + 300_000, **state}
    PollState.objects.filter(broker=broker).update(**state)
    return broker


def warnings(client: Client, path: str) -> list[str]:
    """Return what a page says of late figures, as people read it, with AGE for their age."""
    page = client.get(path).content.decode()
    line = re.findall(r'<span class="stale__t">(.*?)</span>\s*<button', page, re.DOTALL)
    causes = re.findall(r'<p class="wrap-any">(.*?)</p>', page.partition('id="late-causes"')[2], re.DOTALL)[:1]
    said = [" ".join(html.unescape(re.sub(r"<[^>]+>", "", one)).split()) for one in line + causes]
    return [re.sub(r"is \d+ min( \d+ s)? old", "is AGE old", one) for one in said]


def test_every_page_that_shows_a_broker_says_how_old_its_figures_are() -> None:
    polled("shop", 2)
    slow = polled("production", 130, last_tick_ms=now_ms(), failures=1, error_kind="too_slow", error_sentence="Late!")
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    for path in (*PAGES, *(f"/brokers/{slow.pk}{one}" for one in OWN_PAGES)):
        assert warnings(client, path) == ["Data is AGE old · production", "production is responding slowly. Late!"], (
            path
        )
    assert warnings(client, "/settings/members") == []


@pytest.mark.parametrize(
    ("state", "says"),
    [
        ({"last_tick_ms": 0, "claimed_until_ms": 0}, "The collector is not polling shop"),
        ({"failures": 1, "error_kind": "refused"}, "shop is not responding"),
        ({"failures": 3, "error_kind": "too_slow"}, "shop is not responding"),
    ],
)
def test_it_says_why(state: dict[str, Any], says: str) -> None:
    broker = polled("shop", 60, **{"last_tick_ms": now_ms(), **state})
    client = Client()
    client.force_login(make_user("v", (Role.VIEWER, broker, "mine")))
    assert warnings(client, f"/brokers/{broker.pk}") == ["Data is AGE old · shop", f"{says}."]


def test_a_paused_broker_is_named_on_its_own_pages_alone() -> None:
    broker = polled("shop", 60)
    Broker.objects.update(paused=True)
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    assert warnings(client, "/") == []
    assert warnings(client, f"/brokers/{broker.pk}") == [
        "Data is AGE old · shop",
        "Polling of shop is paused. Resume polling in Settings › Brokers.",
    ]


def test_live_updates_have_the_same_and_a_new_shape_when_it_begins_or_ends() -> None:
    broker = polled("shop", 2)
    rights = rights_of(make_user("v", Role.VIEWER))

    def view() -> Any:
        return TOPICS["late"].view(rights, {"broker": broker.pk}, None, now_ms())  # type: ignore[arg-type]

    well = view()
    PollState.objects.update(last_ok_ms=now_ms() - 900_000)
    old = view()
    assert (well.cells["late.age"].text, len(old.cells)) == ("a few seconds", 2)
    assert well.shape != old.shape == view().shape


def test_a_large_brokers_pages_say_how_old_rates_and_consumers_are() -> None:
    broker = polled("shop", 2)
    at_ms = now_ms() - 130_000
    read = {Tier.DEPTH: TierReading(10_000, at_ms), Tier.COUNTERS: TierReading(50_000, at_ms)}
    PollState.objects.update(pace=last_readings.encode(LastReadings(read)))
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    page = html.unescape(re.sub(r"<[^>]+>", "", client.get(f"/brokers/{broker.pk}/queues").content.decode()))
    assert re.search(r"Rates updated 2 min( \d+ s)? ago", page)
    assert "Consumers updated" not in page


def test_the_collectors_page_calls_nothing_on_time_that_is_late() -> None:
    polled("shop", 2)
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    assert "polled on time" in client.get("/settings/collector").content.decode()
    polled("production", 130, last_tick_ms=now_ms())
    page = client.get("/settings/collector").content.decode()
    assert "polled on time" not in page
    assert "data is stale for 1 of 2 brokers" in page
