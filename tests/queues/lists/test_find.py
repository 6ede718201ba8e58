"""Searching by name: ranking, permissions, and opening a queue by its exact name."""

import time

import pytest
from django.test import Client

from brokers.core.text.queue_links import build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import load_rights
from dashboard.core.name_match import MatchQuality, compute_name_match_quality
from dashboard.shell.queries.objects import SHOWN, search_objects
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db


def now() -> int:
    return time.time_ns() // 1_000_000


def polled(name: str = "shop", vhosts: tuple[str, ...] = ("mine", "theirs"), queues: tuple[str, ...] = ()) -> Broker:
    broker = make_broker(name)
    append_snapshot(
        broker,
        {
            Kind.NODE: [SnapshotObject("", f"rabbit@{name}-node", {"running": 1}, NodeDetail())],
            Kind.VHOST: [SnapshotObject("", vhost, {}, VhostDetail()) for vhost in vhosts],
            Kind.EXCHANGE: [SnapshotObject(vhost, f"orders of {vhost}", {}) for vhost in vhosts]
            + [SnapshotObject(vhost, "amq.direct", {}) for vhost in vhosts],
            Kind.QUEUE: [snapshot_queue(vhost, f"orders.{vhost}") for vhost in vhosts]
            + [snapshot_queue(vhosts[0], queue) for queue in queues],
        },
    )
    return broker


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


@all_cases(
    ("name", "near"),
    [
        ("orders", MatchQuality.EXACT),
        ("Orders", MatchQuality.CASE),
        ("orders.paid", MatchQuality.BEGINS),
        ("my.orders", MatchQuality.WORD),
        ("preorders-and-orders", MatchQuality.WORD),
        ("preorders", MatchQuality.CONTAINS),
        ("other", None),
        ("", None),
    ],
)
def test_exact_matches_rank_above_partial_matches(name: str, near: MatchQuality | None) -> None:
    assert compute_name_match_quality(name, "orders") is near


def test_search_lists_the_best_matches_first() -> None:
    polled("orders-eu", queues=("preorders", "a.orders"))
    found = search_objects(load_rights(make_user("v", Role.VIEWER)), "orders", now())
    groups = {group.title: [hit.name for hit in group.hits] for group in found.groups}
    assert groups["Queues"] == ["orders.mine", "orders.theirs", "a.orders", "preorders"]
    assert groups["Brokers"] == ["orders-eu"]
    assert groups["Exchanges"] == ["orders of mine", "orders of theirs"]
    assert groups["Nodes"] == ["rabbit@orders-eu-node"]


def test_search_terms_can_be_in_any_order() -> None:
    polled("eu", queues=("payments.capture.dlq", "payments.retry"))
    polled("us", queues=("payments.capture.dlq",))
    rights = load_rights(make_user("v", Role.VIEWER))

    def queues(asked: str) -> list[tuple[str, str]]:
        groups = {group.title: group.hits for group in search_objects(rights, asked, now()).groups}
        return [(hit.name, hit.location[1]) for hit in groups.get("Queues", ())]

    assert queues("dlq payments") == [("payments.capture.dlq", "eu"), ("payments.capture.dlq", "us")]
    assert queues("us dlq") == [("payments.capture.dlq", "us")]
    assert queues("dlq nowhere") == []


def test_search_omits_hidden_objects() -> None:
    broker = polled()
    polled("veiled")
    rights = load_rights(make_user("v", (Role.VIEWER, broker, "mine")))
    for asked in ("orders", "theirs", "veiled", "node", "rabbit", "amq"):
        found = search_objects(rights, asked, now())
        shown = str([(hit.name, hit.location) for group in found.groups for hit in group.hits])
        assert not [hidden for hidden in ("theirs", "veiled", "node") if hidden in shown]
    # The totals don't count hidden objects either.
    assert [group.total for group in search_objects(rights, "orders", now()).groups] == [1, 1]
    assert search_objects(load_rights(make_user("nobody")), "orders", now()).groups == []


def test_truncated_results_include_the_total_count() -> None:
    polled(queues=tuple(f"many-{number:03}" for number in range(40)))
    [group] = search_objects(load_rights(make_user("v", Role.VIEWER)), "many", now()).groups
    assert (len(group.hits), group.total, group.omitted_count) == (SHOWN, 40, 40 - SHOWN)
    assert "name=many" in group.more_url


def test_built_in_exchanges_rank_last() -> None:
    broker = make_broker("shop")
    names = ("amq.direct", "the.direct", "a-direct-one")
    append_snapshot(broker, {Kind.EXCHANGE: [SnapshotObject("/", name, {}) for name in names]})
    [group] = search_objects(load_rights(make_user("v", Role.VIEWER)), "direct", now()).groups
    assert group.hits[-1].name == "amq.direct"


def test_exact_queue_name_redirects_to_its_page() -> None:
    broker = polled(queues=("a/b <c>",))
    client = signed_in(make_user("v", Role.VIEWER))
    answer = client.get("/find", {"q": "a/b <c>"})
    assert (answer.status_code, answer["Location"]) == (302, build_queue_url(broker.pk, "mine", "a/b <c>"))
    assert client.get("/find", {"q": "a/b <c>", "all": "1"}).status_code == 200
    # Names are case-sensitive.
    assert client.get("/find", {"q": "A/B <c>"}).status_code == 200


def test_ambiguous_name_does_not_redirect() -> None:
    polled("one", queues=("same",))
    polled("two", queues=("same",))
    polled("vhost", vhosts=("both",), queues=("both",))
    client = signed_in(make_user("v", Role.VIEWER))
    assert client.get("/find", {"q": "same"}).status_code == 200
    assert client.get("/find", {"q": "both"}).status_code == 200


def test_redirect_considers_only_visible_queues() -> None:
    broker = polled("one", vhosts=("mine",), queues=("same",))
    polled("two", queues=("same",))
    limited = signed_in(make_user("v", (Role.VIEWER, broker)))
    assert limited.get("/find", {"q": "same"})["Location"] == build_queue_url(broker.pk, "mine", "same")


@pytest.mark.gate
def test_unusual_search_terms_are_handled_and_escaped() -> None:
    polled(queues=("<i>q</i>",))
    client = signed_in(make_user("v", Role.ADMINISTRATOR))
    for url in ("/find", "/find/suggestions"):
        for search in ("", "   ", "<script>alert(1)</script>", "%zz", "x" * 5000, "\u202e", "😀", ">", "\0", "{}"):
            response = client.get(url, {"q": search, "broker": search, "vhost": search})
            assert (response.status_code, "<script>alert(1)" in response.text) == (200, False)
        assert "&lt;i&gt;q&lt;/i&gt;</bdi>" in client.get(url, {"q": "<i>"}).text
