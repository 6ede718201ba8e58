"""The patterns of a single vhost, and the matches that the editor lists while you type."""

import re
from html import unescape

import pytest
from django.utils.html import strip_tags

from brokers.access.usage.store import ActivityKey
from tests.access.pages.conftest import definitions
from tests.access.usage.conftest import observe
from tests.support.warren.pages import read_html


def read_text(response) -> str:
    assert response.status_code == 200
    return " ".join(unescape(strip_tags(re.sub("</(li|dt|code)>", " ", read_html(response)))).split())


def preview(client, broker, pattern, **params) -> str:
    params = {"user": "billing", "vhost": "shop", "permission": "read", "pattern": pattern, **params}
    return read_text(client.get(f"/brokers/{broker.pk}/access/matches", params))


def serve_queues(cluster, names) -> None:
    queues = [{"name": name, "vhost": "shop"} for name in names]
    cluster.refuses["/api/definitions"] = (200, definitions() | {"queues": queues})


def test_selected_vhost_shows_patterns_and_counts(operator, shop):
    text = read_text(operator.get(f"/brokers/{shop.pk}/access?vhost=shop"))
    assert r"^orders 2 of 4 queues, 1 of 1 exchange" in text
    assert r"^orders\. 2 of 4 queues, 0 of 1 exchange" in text
    assert "Edit" not in text
    assert "2 of 4 queues" not in read_text(operator.get(f"/brokers/{shop.pk}/access"))


def test_only_visible_vhost_shows_patterns(of_mail, shop):
    assert "welcome* 1 of 1 queue" in read_text(of_mail.get(f"/brokers/{shop.pk}/access"))


def test_preview_lists_matches_gains_and_losses(operator, shop):
    text = preview(operator, shop, "paid|orders$")
    assert "Matches 2 of 4 queues, 1 of 1 exchange. 2 gained, 1 lost. No usage is recorded" in text
    assert text.endswith(
        "Lost queue orders.created Gained exchange orders queue old-orders "
        "Queues old-orders orders.paid Exchanges orders"
    )
    assert "gained" not in preview(operator, shop, r"^orders\.")
    assert "0 gained, 2 lost" in preview(operator, shop, "")
    assert "1 gained, 0 lost" in preview(operator, shop, "paid", user="unused")
    assert "queue shipping.eu exchange amq.default 5 more" in preview(operator, shop, "", user="deploy")
    assert "routes to every queue" in preview(operator, shop, "default", permission="write")
    assert preview(operator, shop, "(orders").startswith("Invalid expression.")


def test_preview_suggests_the_repair_of_a_pasted_pattern(operator, shop):
    assert "Did you mean ^orders" in preview(operator, shop, "/^orders/")
    assert "Did you mean" not in preview(operator, shop, "^not-declared-yet$")


def test_preview_warns_about_used_names_even_if_they_no_longer_exist(operator, shop):
    names = ("orders.created", "orders.temporary", "orders.paid", "revoked-earlier")
    observe(shop, *(ActivityKey("billing", "shop", "consume", "queue", name) for name in names))
    text = preview(operator, shop, "paid")
    assert "Loses 2 names used" in text
    assert "Lost, in use queue orders.created queue orders.temporary Lost queue orders.created Queues" in text
    assert "used" not in preview(operator, shop, "paid", permission="write")


@pytest.mark.parametrize(("erlang", "count"), [("27.3", 0), ("28.0", 1)])
def test_preview_uses_the_brokers_regex_engine(operator, shop, cluster, erlang, count):
    cluster.overview["erlang_version"] = erlang
    assert f"Matches {count} of 4 queues" in preview(operator, shop, "ship{,2}ing")


def test_preview_escapes_names_and_reads_the_broker_once(operator, shop, cluster):
    serve_queues(cluster, ["<b>bold</b>"])
    assert "<b>bold</b>" in preview(operator, shop, "bol")
    serve_queues(cluster, [])
    assert "<b>bold</b>" in preview(operator, shop, "bold")


def test_preview_reports_an_unreadable_broker(operator, shop, cluster):
    cluster.refuses["/api/definitions"] = (401, {})
    assert preview(operator, shop, "a").startswith("Can't list matches.")


def test_hidden_vhost_looks_like_a_missing_one(of_mail, shop):
    assert preview(of_mail, shop, ".*") == preview(of_mail, shop, ".*", vhost="missing")
    assert "welcome" in preview(of_mail, shop, ".*", vhost="mail")
    counts = of_mail.get(f"/brokers/{shop.pk}/access/match-counts?user=billing&vhost=shop&permission=read")
    assert read_text(counts) == "No access"


@pytest.mark.slow
def test_preview_is_bounded_for_many_queues_and_slow_patterns(operator, shop, cluster):
    serve_queues(cluster, [f"orders.{'a' * 40}{number}" for number in range(10_000)])
    observe(shop, ActivityKey("billing", "shop", "consume", "queue", "orders.z"))
    assert preview(operator, shop, r"^orders\.").count("orders.a") == 100
    text = preview(operator, shop, "(a+)+$")
    assert "Matches at least 0" in text
    assert "Incomplete" in text
    assert "Lost, in use queue orders.z" in text
