"""The retention page previews storage use and deletes history only after confirmation."""

import time
from dataclasses import asdict
from urllib.parse import urlencode

import pytest
from django.http import QueryDict
from django.test import Client
from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Span
from brokers.metrics.series.retention import Retention, get_broker_retention, validate_retention
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role, User
from dashboard.cluster.forms.retention import RetentionForm
from dashboard.cluster.queries.retention import FIELDS, build_retention_plan
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.warren.pages import read_html

# Audited actions commit their intent first, so these tests need real transactions.
pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
HOUR_MS = 3_600_000
USUAL = {"raw_h": "48", "minute_d": "14", "ten_minutes_d": "90", "hour_d": "400"}


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


@pytest.fixture
def admin() -> Client:
    return signed_in(make_user("admin", Role.ADMINISTRATOR))


@pytest.fixture
def shop() -> Broker:
    """A broker with a current snapshot, 30 hours of raw blocks and 10 days of one-minute blocks."""
    broker = make_broker("shop")
    now_ms = time.time_ns() // 1_000_000
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "q", ready=1)]}, at_ms=now_ms)
    begin = now_ms // HOUR_MS * HOUR_MS
    for ago_h in range(30):
        store_block(broker, Level.RAW, begin - ago_h * HOUR_MS, HOUR_MS, 1_000_000)
    for ago_d in range(10):
        store_block(broker, Level.MINUTE, begin - ago_d * 24 * HOUR_MS, 24 * HOUR_MS, 5_000_000)
    return broker


def store_block(broker: Broker, level: Level, end_ms: int, length_ms: int, size: int) -> None:
    Span.objects.create(
        broker=broker,
        level=int(level),
        start_ms=end_ms - length_ms,
        end_ms=end_ms,
        ticks=b"",
        samples=10,
        known=10,
        stored_bytes=size,
    )


def address(broker: Broker, part: str = "") -> str:
    return f"/settings/brokers/{broker.pk}/retention{part}"


def test_storage_size_includes_uncompacted_data() -> None:
    broker = make_broker("new")
    at_ms = time.time_ns() // 1_000_000 - 60_000
    for moment in (at_ms, at_ms + 5_000):
        append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "q", ready=1)]}, at_ms=moment)
    made = build_retention_plan(broker, Retention())
    raw, *others = made.levels
    assert (raw.oldest_ms, raw.used_bytes) == (at_ms, made.used_bytes)
    assert raw.used_bytes > 0
    assert all(one.used_bytes == 0 and one.oldest_ms is None for one in others)


def test_page_shows_retention_and_storage_use(admin: Client, shop: Broker) -> None:
    text = read_html(admin.get(address(shop)))
    assert "Recent history is stored at full resolution." in text
    assert "29 MiB" in text
    assert "48 MiB" in text
    assert "No data yet" in text
    assert "This deletes" not in text


def test_preview_reports_deletions_without_saving(admin: Client, shop: Broker) -> None:
    text = read_html(admin.post(address(shop, "/plan"), {**USUAL, "raw_h": "10"}))
    assert "This deletes" in text
    assert "within an hour" in text
    assert "Type" in text
    assert "Save and delete" in text
    longer = read_html(admin.post(address(shop, "/plan"), {**USUAL, "hour_d": "800"}))
    assert "No history will be deleted." in longer
    wrong = read_html(admin.post(address(shop, "/plan"), {**USUAL, "hour_d": "3"}))
    assert "must be kept at least as long as" in wrong
    assert get_broker_retention(shop.pk) == Retention()
    assert not AuditEntry.objects.filter(action="broker.retention").exists()


def test_deleting_history_requires_confirmation(admin: Client, shop: Broker) -> None:
    for confirm in ("", "Shop", "sho"):
        answer = admin.post(address(shop), {**USUAL, "raw_h": "10", "confirm": confirm})
        assert answer.status_code == 422
        assert "Nothing was changed." in read_html(answer)
    assert get_broker_retention(shop.pk) == Retention()
    assert not AuditEntry.objects.filter(action="broker.retention").exists()
    answer = admin.post(address(shop), {**USUAL, "raw_h": "10", "confirm": "shop"})
    assert answer.status_code == 302
    assert get_broker_retention(shop.pk) == Retention(raw_h=10)
    entry = AuditEntry.objects.get(action="broker.retention")
    assert (entry.outcome, entry.broker) == ("done", shop)
    assert (entry.intent["from"]["raw_h"], entry.intent["to"]["raw_h"]) == (48, 10)
    assert "of history will be deleted within an hour" in entry.detail


def test_longer_retention_needs_no_confirmation(admin: Client, shop: Broker) -> None:
    assert admin.post(address(shop), {**USUAL, "raw_h": "96", "hour_d": "800"}).status_code == 302
    assert get_broker_retention(shop.pk) == Retention(raw_h=96, hour_d=800)
    # Shorter than before, but still longer than the stored history.
    assert admin.post(address(shop), {**USUAL, "raw_h": "72"}).status_code == 302


@all_cases(
    ("fields", "field"),
    [
        ({"raw_h": "1"}, "raw_h"),
        ({"raw_h": "-4"}, "raw_h"),
        ({"raw_h": "forty"}, "raw_h"),
        ({"raw_h": "٤٨"}, "raw_h"),
        ({"raw_h": "9" * 30}, "raw_h"),
        ({"minute_d": "1.5"}, "minute_d"),
        ({"minute_d": "1"}, "minute_d"),
        ({"ten_minutes_d": "10"}, "ten_minutes_d"),
        ({"hour_d": "5000"}, "hour_d"),
        ({"hour_d": ""}, "hour_d"),
    ],
)
def test_invalid_value_shows_a_field_error(admin: Client, shop: Broker, fields: dict[str, str], field: str) -> None:
    answer = admin.post(address(shop), {**USUAL, **fields})
    assert answer.status_code == 422
    assert f'id="f-{field}-e"' in read_html(answer)
    assert get_broker_retention(shop.pk) == Retention()


@given(st.fixed_dictionaries({one.name: st.one_of(st.integers(-2, 500).map(str), st.text()) for one in FIELDS}))
def test_form_handles_arbitrary_input(fields: dict[str, str]) -> None:
    form = RetentionForm(Retention(), QueryDict(urlencode(fields)))
    errors, retention = form.errors, form.retention
    assert set(errors) <= set(asdict(retention))
    if not errors:
        validate_retention(retention)


def test_retention_page_requires_a_broker_administrator(shop: Broker) -> None:
    other = make_broker("other")
    for grant, status in (
        ((Role.ADMINISTRATOR, shop), 200),
        ((Role.OPERATOR, shop), 403),
        ((Role.ADMINISTRATOR, shop, "v*"), 403),
        ((Role.ADMINISTRATOR, other), 404),
    ):
        client = signed_in(make_user(None, grant))
        assert client.get(address(shop)).status_code == status
        assert client.post(address(shop, "/plan"), USUAL).status_code == status
        assert client.post(address(shop), {**USUAL, "raw_h": "10", "confirm": "shop"}).status_code in {302, status}
    assert get_broker_retention(shop.pk) == Retention(raw_h=10)


def test_predicted_size_grows_with_retention(shop: Broker) -> None:
    usual, longer = build_retention_plan(shop, Retention()), build_retention_plan(shop, Retention(hour_d=800))
    assert usual.predicted_bytes < longer.predicted_bytes
    assert usual.predicted_bytes == sum(one.predicted_bytes for one in usual.levels)
