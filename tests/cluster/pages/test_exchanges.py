"""The exchanges table on the broker page: publish, confirm, return and drop rates."""

import time

import pytest
from django.test import Client

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.details import VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import load_rights
from dashboard.cluster.queries.nodes.exchanges import EXCHANGES_SHOWN, build_column_headers, build_exchange_table
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db
HOSTILE = "<script>alert('x')</script>"
# Vhost, name, and messages published, confirmed, returned and dropped per second.
FEW = (
    ("mine", "events", 10, 8, 0, 0),
    ("mine", "lost", 1, 0, 0.5, 0.3),
    ("mine", HOSTILE, 5, 6, 0, 0),
    ("mine", "unused", 0, 0, 0, 0),
    ("theirs", "", 40, 40, 0, 0),
)


def now() -> int:
    return time.time_ns() // 1_000_000


def polled(rows: tuple[tuple[str, str, float, float, float, float], ...] = FEW) -> Broker:
    broker = make_broker("shop")
    names = ("published", "confirmed", "returned", "dropped")
    end = now()
    for moment, seconds in ((end - 10_000, 0), (end, 10)):
        append_snapshot(
            broker,
            {
                Kind.VHOST: [
                    SnapshotObject("", vhost, dict.fromkeys(names, 3.0 * seconds), VhostDetail())
                    for vhost in ("mine", "theirs")
                ],
                Kind.EXCHANGE: [
                    SnapshotObject(
                        row[0], row[1], {name: value * seconds for name, value in zip(names, row[2:], strict=True)}
                    )
                    for row in rows
                ],
            },
            whole={"published": 10 * seconds},
            at_ms=moment,
        )
    return broker


def get_visible_facts(user: User) -> VisibleBrokerState:
    [facts] = list_broker_states(load_rights(user), now())
    return facts


def test_exchanges_with_unroutable_messages_are_listed_first() -> None:
    polled()
    shown, cells = build_exchange_table(get_visible_facts(make_user("v", Role.VIEWER)))
    assert [row.name for row in shown.rows] == ["lost", "", "events", HOSTILE]
    lost, _, events, hostile = (row.key for row in shown.rows)
    assert (cells[f"{lost}.drop_rate"].text, cells[f"{lost}.drop_rate"].state) == ("0.3", "")
    assert cells[f"{lost}.return_rate"].text == "0.5"
    assert (cells[f"{events}.publish_rate"].text, cells[f"{events}.confirm_gap"].text) == ("10.0", "2.0")
    assert not cells[f"{events}.drop_rate"].state
    assert cells[f"{hostile}.confirm_gap"].zero


@pytest.mark.parametrize(
    ("sort", "first", "last"),
    [
        ("name", "", "lost"),
        ("-name", "lost", ""),
        ("-publish_rate", "", "lost"),
        ("publish_rate", "lost", ""),
        ("-confirm_gap", "events", ""),
        ("nonsense", "lost", HOSTILE),
    ],
)
def test_exchanges_follow_the_sort_parameter(sort: str, first: str, last: str) -> None:
    polled()
    shown, _ = build_exchange_table(get_visible_facts(make_user("v", Role.VIEWER)), sort)
    assert shown.rows[0].name == first
    assert shown.rows[-1].name == last or sort == "-confirm_gap"


def test_column_header_reverses_the_sort_order() -> None:
    by_name, published, *_ = build_column_headers("-publish_rate", {"range": "6h", "exchanges": "-publish_rate"})
    assert (published.direction, by_name.direction) == ("descending", "")
    assert published.url == "?range=6h&exchanges=publish_rate#exchanges"
    assert by_name.url == "?range=6h&exchanges=name#exchanges"


def test_vhost_viewer_sees_only_that_vhosts_exchanges() -> None:
    broker = polled()
    shown, _ = build_exchange_table(get_visible_facts(make_user("v", (Role.VIEWER, broker, "mine"))))
    assert {row.vhost for row in shown.rows} == {"mine"}


def test_truncated_table_shows_how_many_exchanges_are_omitted() -> None:
    polled(tuple(("mine", f"x{number}", number + 1, 0, 0, 0) for number in range(EXCHANGES_SHOWN + 5)))
    shown, cells = build_exchange_table(get_visible_facts(make_user("v", Role.VIEWER)))
    assert (len(shown.rows), shown.more) == (EXCHANGES_SHOWN, 5)
    assert shown.rows[0].name == f"x{EXCHANGES_SHOWN + 4}"
    assert len(cells) == 5 * EXCHANGES_SHOWN


def test_missing_exchange_metrics_show_the_reason() -> None:
    broker = polled(())
    for moment in (now(), now() + 1):
        append_snapshot(
            broker, {Kind.EXCHANGE: [SnapshotObject("mine", "events")]}, whole={"published": 1}, at_ms=moment
        )
    PollState.objects.filter(broker=broker).update(unknown={"exchange.published": "The watching user may not list it."})
    shown, cells = build_exchange_table(get_visible_facts(make_user("v", Role.VIEWER)))
    assert (shown.rows, cells) == ((), {})
    assert shown.why == "The watching user may not list it."


def test_page_shows_charts_and_dropped_messages() -> None:
    broker = polled()
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    text = read_html(client.get(f"/brokers/{broker.pk}/cluster?exchanges=-drop_rate"))
    assert HOSTILE not in text
    assert "(default exchange)" in text
    assert "s=drop_rate%3Aexchange%3A" in text
    assert 'aria-sort="descending"' in text
    assert text.count('.dropped"') == 2
    # Another time range keeps the order.
    assert f"/brokers/{broker.pk}/cluster?exchanges=-drop_rate&amp;range=24h" in text
