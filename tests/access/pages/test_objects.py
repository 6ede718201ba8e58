"""The access pages for a user, vhost, queue and exchange, and their CSV exports."""

import csv
import io

from django.test import Client

from brokers.registry.models import Broker
from tests.access.pages.conftest import row
from tests.access.pages.test_page import page, words
from tests.support.simulated.cluster import SimulatedCluster


def rows(text: str) -> list[dict[str, str]]:
    # Without the byte order mark, Excel reads UTF-8 as a legacy code page.
    assert text.startswith("\ufeff")
    return list(csv.DictReader(io.StringIO(text.removeprefix("\ufeff"))))


def test_user_page_shows_the_number_of_matching_objects(operator: Client, shop: Broker) -> None:
    said = words(page(operator, shop, "/user", name="shipping"))
    assert "This user has permissions in 2 of 3 vhosts." in said
    assert "orders3 of 4 queues, 1 of 1 exchange" in said
    assert "also matches" in said
    said = words(page(operator, shop, "/user", name="billing"))
    assert r"shoporders^eu\.^eu/" in said


def test_user_page_lists_allowed_operations_per_object(operator: Client, shop: Broker) -> None:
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


def test_user_page_includes_built_in_exchanges(operator: Client, shop: Broker, cluster: SimulatedCluster) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["permissions"].append(row("unused", "shop", "", r"^amq\.topic$", ""))
    (found,) = rows(page(operator, shop, "/user", name="unused", vhost="shop", format="csv"))
    assert (found["name"], found["may"]) == ("amq.topic", "publish")
    assert "amq.topic" in words(page(operator, shop, "/user", name="unused"))


def test_user_page_omits_operations_that_rabbitmq_never_allows(
    operator: Client, shop: Broker, cluster: SimulatedCluster
) -> None:
    _, told = cluster.refuses["/api/definitions"]
    told["permissions"].append(row("unused", "mail", r"^amq\.topic$", "", ""))
    found = rows(page(operator, shop, "/user", name="deploy", vhost="/", format="csv"))
    built_in = ("amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.topic")
    expected = [("", "publish"), *((name, "publish, bind queues") for name in built_in)]
    assert [(one["name"], one["may"]) for one in found] == expected
    assert "use any existing queue or exchange" in words(page(operator, shop, "/user", name="unused", vhost="mail"))


def test_vhost_page_lists_users_who_can_connect(operator: Client, shop: Broker) -> None:
    said = words(page(operator, shop, "/vhost", name="mail"))
    assert "2 users have permissions." in said
    assert "billing" not in said


def test_queue_page_lists_allowed_operations_per_user(operator: Client, shop: Broker) -> None:
    found = rows(page(operator, shop, "/object", vhost="shop", queue="old-orders", format="csv"))
    assert found.pop()["type"] == "note"
    may = {one["user"]: (one["read_and_purge"], one["publish"], one["declare_and_delete"]) for one in found}
    assert may == {"deploy": ("yes", "yes", "yes"), "shipping": ("yes", "no", "no"), "guest": ("can_grant",) * 3}
    said = words(page(operator, shop, "/object", vhost="shop", queue="orders.new"))
    assert "This queue does not exist yet." in said


def test_topic_permissions_limit_publishing_to_some_keys(operator: Client, shop: Broker) -> None:
    found = rows(page(operator, shop, "/object", vhost="shop", exchange="orders", format="csv"))
    billing = next(one for one in found if one["user"] == "billing")
    assert billing["publish"] == "some"
    assert "routing keys that match" in billing["publish_why"]


def test_objects_in_other_vhosts_return_404(of_mail: Client, shop: Broker) -> None:
    page(of_mail, shop, "/vhost", name="mail")
    for path, asked in (("/vhost", {"name": "shop"}), ("/user", {"name": "billing"}), ("/object", {"vhost": "shop"})):
        page(of_mail, shop, path, status=404, **asked)


def test_csv_includes_time_and_version_and_escapes_formulas(
    operator: Client, shop: Broker, cluster: SimulatedCluster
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
