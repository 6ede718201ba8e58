"""The stale data warning appears on every page that shows the broker, and in live updates."""

import html
import re
from typing import Any

import msgspec
import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.pacing.last_readings import LastFetches, MetricGroupFetch
from brokers.polling.pacing.poll_schedule import Tier
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.common.metrics.data_age import (
    StaleDataWarning,
    build_stale_data_warning,
    load_brokers_with_status_fields,
)
from dashboard.shell.live.topics import TOPICS
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db

PAGES = ("/", "/charts", "/settings/brokers")
OWN_PAGES = ("/queues", "/queue?vhost=mine&name=orders")


def polled(name: str, age_s: int, **state: Any) -> Broker:
    """Return a broker whose latest snapshot is `age_s` old. Under 10 s, it stays fresh for the whole test."""
    broker = make_broker(name, cadence_s=300 if age_s < 10 else 5)
    at_ms = now_ms() - age_s * 1000
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("mine", "orders", ready=7)]}, whole={"ready": 7}, at_ms=at_ms)
    state = {"claimed_until_ms": now_ms() + 300_000, **state}
    PollState.objects.filter(broker=broker).update(**state)
    return broker


def warnings(client: Client, path: str) -> list[str]:
    """Return the text of a page's stale data warning, with the age replaced by AGE."""
    page = read_html(client.get(path))
    line = re.findall(r'<span class="stale__t">(.*?)</span>\s*<button', page, re.DOTALL)
    causes = re.findall(r'<p class="wrap-any">(.*?)</p>', page.partition('id="late-causes"')[2], re.DOTALL)[:1]
    said = [" ".join(html.unescape(re.sub(r"<[^>]+>", "", one)).split()) for one in line + causes]
    return [re.sub(r"is \d+ min( \d+ s)? old", "is AGE old", one) for one in said]


def test_broker_pages_show_the_stale_data_warning() -> None:
    polled("shop", 2)
    slow = polled("production", 130, last_tick_ms=now_ms(), failures=1, error_kind="too_slow", error_detail="Late!")
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    for path in (*PAGES, *(f"/brokers/{slow.pk}{one}" for one in OWN_PAGES)):
        cause = "production is responding slowly"
        assert warnings(client, path) == [f"{cause} · Data is AGE old", f"{cause}. Late!"], path
    assert warnings(client, "/settings/members") == []


@pytest.mark.parametrize(
    ("state", "says"),
    [
        ({"last_tick_ms": 0, "claimed_until_ms": 0}, "The collector is not polling shop"),
        ({"failures": 1, "error_kind": "refused"}, "shop is not responding"),
        ({"failures": 3, "error_kind": "too_slow"}, "shop is not responding"),
        ({"failures": 3, "error_kind": "unauthorised"}, "shop is rejecting Warren’s credentials"),
        ({"failures": 3, "error_kind": "tls_expired"}, "The TLS connection to shop failed"),
    ],
)
def test_stale_data_warning_includes_the_cause(state: dict[str, Any], says: str) -> None:
    broker = polled("shop", 60, **{"last_tick_ms": now_ms(), **state})
    client = Client()
    client.force_login(make_user("v", (Role.VIEWER, broker, "mine")))
    assert warnings(client, f"/brokers/{broker.pk}") == [f"{says} · Data is AGE old", f"{says}."]


def test_paused_warning_appears_only_on_that_brokers_pages() -> None:
    broker = polled("shop", 60)
    Broker.objects.update(paused=True)
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    assert warnings(client, "/") == []
    assert warnings(client, f"/brokers/{broker.pk}") == [
        "Polling of shop is paused · Data is AGE old",
        "Polling of shop is paused. Resume polling in Settings › Brokers.",
    ]


def test_live_page_is_rerendered_when_data_becomes_stale() -> None:
    broker = polled("shop", 2)
    rights = load_rights(make_user("v", Role.VIEWER))

    def view() -> Any:
        return TOPICS["late"].view(rights, {"broker": broker.pk}, None, now_ms())  # type: ignore[arg-type]

    well = view()
    PollState.objects.update(last_ok_ms=now_ms() - 900_000)
    old = view()
    assert well.cells["late.age"].text == "a few seconds"
    assert (well.cells["late.updated"].state, old.cells["late.updated"].state) == ("", "stale")
    assert well.shape != old.shape == view().shape


def test_warning_covers_only_the_requested_brokers_that_the_user_can_see() -> None:
    shop = polled("shop", 2)
    mine, other, hidden = (polled(name, 130, last_tick_ms=now_ms()) for name in ("mine", "other", "hidden"))
    rights = load_rights(make_user("v", *((Role.VIEWER, one, "mine") for one in (shop, mine, other))))

    def build(*brokers: Broker) -> StaleDataWarning:
        ids = [one.pk for one in brokers]
        return build_stale_data_warning(rights, load_brokers_with_status_fields(), now_ms(), ids)

    assert build(shop, hidden).brokers == ()
    assert build(shop, mine).cause == "Polling of mine is behind"
    warning = build(shop, mine, other, hidden)
    assert warning.cause == "Polling of mine is behind (1 more broker affected)"
    assert now_ms() - warning.cells["late.updated"].since_ms < 100_000
    params = {"brokers": [*warning.params["brokers"], "1", None, []]}
    assert TOPICS["late"].view(rights, params, None, now_ms()).shape == warning.shape


def test_large_broker_shows_the_age_of_its_rates() -> None:
    broker = polled("shop", 2)
    at_ms = now_ms() - 130_000
    read = {Tier.DEPTH: MetricGroupFetch(10_000, at_ms), Tier.COUNTERS: MetricGroupFetch(50_000, at_ms)}
    PollState.objects.update(pace=msgspec.json.encode(LastFetches(read)))
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    page = html.unescape(re.sub(r"<[^>]+>", "", read_html(client.get(f"/brokers/{broker.pk}/queues"))))
    assert re.search(r"Rates updated 2 min( \d+ s)? ago", page)
    assert "Consumers updated" not in page


def test_collector_page_reports_stale_brokers() -> None:
    polled("shop", 2)
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    assert "polled on time" in read_html(client.get("/settings/brokers"))
    polled("production", 130, last_tick_ms=now_ms())
    page = read_html(client.get("/settings/brokers"))
    assert "polled on time" not in page
    assert "data is stale for 1 of 2 brokers" in page
