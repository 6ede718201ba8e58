"""The matches that a form shows while the user types a selection."""

import html
import re
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from django.utils.html import strip_tags

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail, QueueDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop() -> Broker:
    broker = make_broker("shop")
    queues = [snapshot_queue("mine", f"orders.{number}") for number in range(7)]
    queues += [snapshot_queue("mine", "orders.dlq", detail=QueueDetail(named_like_dlq=True))]
    queues += [snapshot_queue("theirs", "orders.secret")]
    append_snapshot(broker, {Kind.QUEUE: queues, Kind.NODE: [SnapshotObject("", "rabbit@a", {}, NodeDetail())]})
    return broker


def read_matches(user: User, **query: Any) -> str:
    return " ".join(html.unescape(strip_tags(signed_in(user).get("/matches", query).content.decode())).split())


def test_matches_are_counted_and_each_pattern_is_checked(shop: Broker) -> None:
    root = make_user("root", Role.ADMINISTRATOR)
    assert read_matches(root, exclude="*.secret, orders.0", work_queues_only="1", broker=shop.pk, by_id="1") == (
        "Matches 6 queues: orders.1, orders.2, orders.3, orders.4, orders.5 and 1 more"
    )
    assert read_matches(root, include="orders.1, Orders.2", exclude="^x", broker="sh*") == (
        'Matches 1 queue: orders.1 No known queue on broker "sh*" matches "Orders.2". Patterns are case-sensitive. '
        '"^x" excludes no selected queue on broker "sh*". Patterns are globs, not regular expressions. Use "x*".'
    )
    assert read_matches(root, include="*.dlq", work_queues_only="1") == "Every matching queue is excluded or skipped."
    assert read_matches(root, kind="node") == "Matches 1 node: rabbit@a"
    assert "at most 1,000 names" in read_matches(root, include="a," * 1001)


def test_exclusion_that_excludes_nothing_gets_a_warning(shop: Broker) -> None:
    root = make_user("root", Role.ADMINISTRATOR)
    for pattern in ("dlq", ".dlq"):
        assert f'"{pattern}" excludes no selected queue. A pattern must match' in read_matches(root, exclude=pattern)
    assert "Spaces don't separate names. Use commas" in read_matches(root, exclude="*.dlq *.test")
    assert "excludes no selected queue. Patterns are case-sensitive." in read_matches(root, exclude="*.DLQ")
    assert read_matches(root, include="orders.?", exclude="*.dlq").endswith("excludes no selected queue.")
    assert "excludes no" not in read_matches(root, include="typo", exclude="*.dlq")
    assert "excludes no" not in read_matches(root, exclude="*.dlq")
    for field in ("include", "exclude"):
        assert 'Use "orders.[!d]*".' in read_matches(root, **{field: "orders.[^d]*"})


def test_hidden_objects_look_like_missing_ones(shop: Broker) -> None:
    make_broker("other")
    olga = make_user("olga", (Role.VIEWER, shop, "mine"))
    assert read_matches(olga).startswith("Matches 8 queues:")
    assert read_matches(olga, kind="node") == "Matches 0 nodes."
    for field, hidden in {"include": "orders.secret", "vhost": "theirs", "broker": "other"}.items():
        assert read_matches(olga, **{field: hidden}).replace(hidden, "nope") == read_matches(olga, **{field: "nope"})
    assert "case-sensitive" not in read_matches(olga, include="Orders.secret")


def test_silence_preview_has_no_matches_if_saving_would_be_refused(shop: Broker) -> None:
    root = make_user("root", Role.ADMINISTRATOR)
    olga = make_user("olga", (Role.OPERATOR, shop, "mine"), (Role.VIEWER, shop, "theirs"))
    url = html.unescape(re.search(r'hx-get="(/matches[^"]+)', signed_in(root).get("/alerts/silence").text)[1])
    for user, broker, vhost, text in (
        (root, "", "", "Matches 10 objects"),
        (root, "", "mine", "Select a broker to silence a vhost."),
        (root, shop.pk, "mine", "Matches 8 objects"),
        (olga, shop.pk, "", "Enter a vhost in which you have the operator role."),
        (olga, shop.pk, "theirs", "Enter a vhost in which you have the operator role."),
        (olga, shop.pk, "mine", "Matches 8 objects"),
    ):
        scope = {"broker": broker, "vhost": vhost}
        assert read_matches(user, **dict(parse_qsl(urlsplit(url).query)), **scope).startswith(text)
        saved = signed_in(user).post("/alerts/silence", {**scope, "minutes": "60", "reason": "upgrade"})
        assert (saved.status_code == 302) == text.startswith("Matches")
