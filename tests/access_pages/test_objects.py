"""The pages of a user, a vhost, a queue and an exchange, and their files."""

from __future__ import annotations

import csv
import io

from django.test import Client

from brokers.registry.models import Broker
from tests.access_pages.conftest import row
from tests.access_pages.test_page import page, words
from tests.support.played_cluster import PlayedCluster


def rows(text: str) -> list[dict[str, str]]:
    # Without the mark Excel takes UTF-8 for a code page of its own.
    assert text.startswith("\ufeff")
    return list(csv.DictReader(io.StringIO(text.removeprefix("\ufeff"))))


def test_a_user_s_page_counts_what_each_expression_opens(operator: Client, shop: Broker) -> None:
    said = words(page(operator, shop, "/user", name="shipping"))
    assert "This user has permissions in 2 of 3 vhosts." in said
    assert "orders3 of 4 queues, 1 of 1 exchange" in said
    assert "also matches" in said
    said = words(page(operator, shop, "/user", name="billing"))
    assert r"shoporders^eu\.^eu/" in said


def test_it_lists_what_a_user_may_do_with_each_queue_and_exchange(operator: Client, shop: Broker) -> None:
    found = rows(page(operator, shop, "/user", name="shipping", vhost="shop", format="csv"))
    assert {one["name"]: one["may"] for one in found} == {
        "orders": "bind queues",
        "old-orders": "consume, get, purge",
        "orders.created": "consume, get, purge",
        "orders.paid": "consume, get, purge",
    }
    said = words(page(operator, shop, "/user", name="shipping", vhost="shop"))
    assert "Configure nothing, write nothing, read orders." in said
    assert "user?name=shipping&amp;vhost=shop" in page(operator, shop, "/user", name="shipping")
    page(operator, shop, "/user", name="billing", vhost="mail", status=404)


def test_it_knows_the_exchanges_that_every_vhost_has(operator: Client, shop: Broker, cluster: PlayedCluster) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["permissions"].append(row("unused", "shop", "", r"^amq\.topic$", ""))
    (found,) = rows(page(operator, shop, "/user", name="unused", vhost="shop", format="csv"))
    assert (found["name"], found["may"]) == ("amq.topic", "publish")
    assert "amq.topic" in words(page(operator, shop, "/user", name="unused"))


def test_it_lists_no_right_that_nobody_has(operator: Client, shop: Broker, cluster: PlayedCluster) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["permissions"].append(row("unused", "mail", r"^amq\.topic$", "", ""))
    found = rows(page(operator, shop, "/user", name="deploy", vhost="/", format="csv"))
    built_in = ("amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.topic")
    expected = [("", "publish"), *((name, "publish, bind queues") for name in built_in)]
    assert [(one["name"], one["may"]) for one in found] == expected
    assert "use any existing queue or exchange" in words(page(operator, shop, "/user", name="unused", vhost="mail"))


def test_a_vhost_s_page_names_who_reaches_it(operator: Client, shop: Broker) -> None:
    said = words(page(operator, shop, "/vhost", name="mail"))
    assert "2 users can connect." in said
    assert "billing" not in said


def test_a_queue_s_page_says_who_may_do_what(operator: Client, shop: Broker) -> None:
    found = rows(page(operator, shop, "/object", vhost="shop", queue="old-orders", format="csv"))
    may = {one["user"]: (one["read_and_purge"], one["publish"], one["declare_and_delete"]) for one in found}
    assert may == {"deploy": ("yes", "yes", "yes"), "shipping": ("yes", "no", "no")}
    said = words(page(operator, shop, "/object", vhost="shop", queue="orders.new"))
    assert "This queue does not exist yet." in said


def test_topic_permissions_limit_publishing_to_some_keys(operator: Client, shop: Broker) -> None:
    found = rows(page(operator, shop, "/object", vhost="shop", exchange="orders", format="csv"))
    billing = next(one for one in found if one["user"] == "billing")
    assert billing["publish"] == "some"
    assert "routing keys that match" in billing["publish_why"]


def test_what_others_operate_is_not_there(of_mail: Client, shop: Broker) -> None:
    page(of_mail, shop, "/vhost", name="mail")
    for path, asked in (("/vhost", {"name": "shop"}), ("/user", {"name": "billing"}), ("/object", {"vhost": "shop"})):
        page(of_mail, shop, path, status=404, **asked)


def test_files_have_the_moment_and_version_and_no_formula(
    operator: Client, shop: Broker, cluster: PlayedCluster
) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["users"].append({"name": "=1+1", "tags": ""})
    told["permissions"].append(row("=1+1", "mail", "", "-x", "+y"))
    found = rows(page(operator, shop, format="csv"))
    formula = next(one for one in found if "1+1" in one["user"])
    assert (formula["user"], formula["write"], formula["read"]) == ("'=1+1", "'-x", "'+y")
    assert formula["rabbitmq"] == "4.3.6"
    assert formula["read_at"].endswith("Z")
    assert len(found) == 8
