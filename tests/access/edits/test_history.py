"""Access history: changes on a broker, their authors, and diffs between two times."""

import pytest

from brokers.access import change_detection, history
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.records import Change, Key, RecordKind
from brokers.metrics.series.signals import definitions_read
from brokers.registry.services import add_broker
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate


def trigger_access_read(place: BrokerSandbox) -> None:
    """Make the next access check due, and signal that definitions were read."""
    AccessSeen.objects.filter(broker=place.broker).update(due_ms=0)
    definitions_read.send(None, broker_id=place.broker.pk)


def list_recorded_changes(place: BrokerSandbox) -> list[tuple[str, str, str, bool]]:
    rows = AccessChange.objects.filter(broker=place.broker).order_by("id")
    return [(row.kind, row.user, row.by_whom, row.password) for row in rows if place.mark in row.user + row.vhost]


def test_history_identifies_changes_made_outside_warren(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    trigger_access_read(place)
    assert list_recorded_changes(place) == []
    place.permit(user, vhost, read="a")
    trigger_access_read(place)
    place.apply({"operation": "set_user_tags", "user": user, "tags": ["management"]})
    place.apply({"operation": "change_password", "user": user})
    trigger_access_read(place)
    assert list_recorded_changes(place) == [
        ("permissions", user, "", False),
        ("user", user, "tester", False),
        ("user", user, "tester", True),
    ]


def test_history_compares_two_points_in_time(any_place: BrokerSandbox, clock) -> None:
    place = any_place
    user, vhost = place.user("billing"), place.vhost("shop")
    moments = []
    for expression in ("a", "b", "a"):
        place.permit(user, vhost, read=expression)
        trigger_access_read(place)
        clock.advance(1)
        moments.append(clock.now_ms)
        clock.advance(1)

    def difference(start: int, end: int) -> list[Change]:
        found = history.list_net_changes(place.broker, moments[start], moments[end])
        return [one for one in found if one.key.user == user]

    row = {"configure": "", "write": "", "read": "a"}
    assert difference(0, 1) == [Change(Key(RecordKind.PERMISSIONS, user, vhost), row, {**row, "read": "b"})]
    assert difference(0, 2) == []


@pytest.mark.django_db
def test_long_diff_is_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dashboard.access.queries.edits.history.MOST_DIFFERENCES", 2)
    broker = make_broker("shop")
    history.record_access_changes(broker, {})
    history.record_access_changes(broker, {Key(RecordKind.USER, f"user-{number}"): {"tags": []} for number in range(5)})
    browser = make_api_client(None).client
    browser.force_login(make_user("operator", Role.OPERATOR))
    shown = read_html(browser.get(f"/brokers/{broker.pk}/access/history?from=2020-01-01T00:00"))
    assert ("user-1" in shown, "user-2" in shown, "3 more changes." in shown) == (True, False, True)


@pytest.mark.django_db
def test_diff_reports_gaps_in_the_history() -> None:
    broker = make_broker("shop")
    history.record_access_changes(broker, {})
    history.record_access_changes(broker, {Key(RecordKind.USER, "milo"): {"tags": []}})
    monday, tuesday = 1_700_000_000_000, 1_700_086_400_000
    AccessChange.objects.update(since_ms=monday, at_ms=tuesday)
    AccessSeen.objects.update(first_ms=monday, at_ms=tuesday)
    browser = make_api_client(None).client
    browser.force_login(make_user("operator", Role.OPERATOR))

    def shown(start: str, end: str) -> str:
        asked = f"/brokers/{broker.pk}/access/history?from={start}&to={end}"
        return str(read_html(browser.get(asked)))

    page = shown("2023-11-15T00:00", "2023-11-15T12:00")
    assert "Permissions were not read between" in page
    assert "No known differences" in page
    assert "History starts at" in shown("2023-11-01T00:00", "2023-11-02T00:00")
    assert "Permissions were last read at" in shown("2023-11-20T00:00", "2023-11-21T00:00")


def test_checks_for_changes_are_throttled(any_place: BrokerSandbox) -> None:
    place = any_place
    trigger_access_read(place)
    before = AccessSeen.objects.get(broker=place.broker)
    definitions_read.send(None, broker_id=place.broker.pk)
    assert AccessSeen.objects.get(broker=place.broker).at_ms == before.at_ms
    assert before.due_ms >= before.at_ms + 59_000
    name, password = place.real.make_monitoring_user("/")
    try:
        limited = add_broker(
            BrokerInput(name="limited", management_url=place.real.management, username=name, password=password)
        )
        change_detection.detect_access_changes(limited.pk)
        assert "needs the administrator tag" in AccessSeen.objects.get(broker=limited).problem
    finally:
        place.real.delete_user(name)


def test_history_page_shows_changes_and_diffs(any_place: BrokerSandbox) -> None:
    place = any_place
    user, vhost = place.user("<b>billing</b>"), place.vhost("shop")
    trigger_access_read(place)
    place.permit(user, vhost, read="^a$")
    trigger_access_read(place)
    browser = make_api_client(None).client
    browser.force_login(make_user("operator", Role.OPERATOR))
    page = f"/brokers/{place.broker.pk}/access/history"
    for query in ("", "?from=2020-01-01T00:00"):
        shown = read_html(browser.get(page + query))
        assert "^a$" in shown
        assert "<b>billing</b>" not in shown
    assert "Enter a date and time" in read_html(browser.get(f"{page}?from=someday"))
    empty = make_broker("empty")
    assert "has not read" in read_html(browser.get(f"/brokers/{empty.pk}/access/history"))
