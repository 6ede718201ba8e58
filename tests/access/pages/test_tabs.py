"""The Users and Vhosts tabs, the totals on /access, and the vhost scope of all tabs."""

import re

from django.test import Client

from brokers.access.models import AccessChange
from brokers.access.plans.edits import OPERATIONS
from brokers.core.clock import now_ms
from brokers.registry.models import Broker
from dashboard.access.queries.visible_permissions import PermissionsUnavailableError
from dashboard.accounts.rights import Role
from tests.access.pages.conftest import row
from tests.access.pages.test_page import page, words
from tests.support.builders import make_user
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.warren.pages import read_html


def rows(html: str) -> list[str]:
    """Return the name in the first cell of each row."""
    return re.findall(r'<tr>\s*<td class="wrap-any">\s*<a [^>]*><bdi>(.*?)</bdi>', html)


def test_lists_can_be_filtered_by_name_and_vhost(operator: Client, shop: Broker) -> None:
    assert rows(page(operator, shop, "/users")) == ["billing", "deploy", "guest", "shipping", "unused", "warren"]
    assert rows(page(operator, shop, "/users", vhost="mail")) == ["deploy", "shipping"]
    assert rows(page(operator, shop, "/users", q="ING", page="99")) == ["billing", "shipping"]
    assert rows(page(operator, shop, "/vhosts", vhost="mail")) == ["/", "mail", "shop"]
    assert f'href="/brokers/{shop.pk}/access/findings?vhost=%2F"' in page(operator, shop, "/users", vhost="/")
    assert "No matching vhosts" in page(operator, shop, "/vhosts", q="nowhere")


def test_vhost_operator_sees_limited_user_details(of_mail: Client, shop: Broker) -> None:
    for tab in ("/users", "/vhosts", "/totals"):
        html = page(of_mail, shop, tab)
        assert not [hidden for hidden in ("billing", "shop", "administrator") if hidden in html]
    assert rows(page(of_mail, shop, "/users", vhost="shop")) == []


def test_only_administrators_are_offered_edits(operator: Client, shop: Broker) -> None:
    administrator = Client()
    administrator.force_login(make_user("anna", (Role.ADMINISTRATOR, shop)))
    for client, expected in ((administrator, set(OPERATIONS)), (operator, set())):
        html = "".join(page(client, shop, tab) for tab in ("", "/users", "/vhosts"))
        assert set(re.findall(r"/access/edit\?operation=(\w+)", html)) == expected


def test_tabs_are_filtered_by_the_selected_vhost(operator: Client, shop: Broker, cluster: SimulatedCluster) -> None:
    _, definitions = cluster.refuses["/api/definitions"]
    definitions["vhosts"].append({"name": "mail-2"})
    definitions["permissions"].append(row("unused", "mail-2", ".*", ".*", ".*"))
    exported = page(operator, shop, vhost="mail", format="csv")
    assert [name in exported for name in ("welcome*", "billing", "mail-2")] == [True, False, False]

    findings = words(page(operator, shop, "/findings", vhost="mail-2"))
    assert "unused has full permissions in vhost mail-2" in findings
    assert not [other for other in ("shipping in", "user guest") if other in findings]

    now = now_ms()
    for user, vhost in (("anna", "mail"), ("bert", "shop")):
        change = {"kind": "permissions", "user": user, "vhost": vhost, "after": {"read": ".*"}}
        AccessChange.objects.create(broker=shop, since_ms=now - 2, at_ms=now - 1, **change)
    for period in ({}, {"from": "2020-01-01T00:00"}):
        history = words(page(operator, shop, "/history", vhost="mail", **period))
        assert ("of anna in mail" in history, "bert" in history) == (True, False)


def test_summary_shows_the_number_of_findings(operator: Client, shop: Broker) -> None:
    assert f"/brokers/{shop.pk}/access/totals" in read_html(operator.get("/access"))
    html = page(operator, shop, "/totals", vhost="mail")
    assert ('aria-label="3 recommendations"' in html, "hx-get" in html) == (True, False)
    Broker.objects.filter(pk=shop.pk).update(paused=True)
    html = page(operator, shop, "/totals")
    assert ("Polling is paused" in html, "hx-get" in html) == (True, False)


def test_error_separates_the_shell_command_from_its_advice() -> None:
    error = PermissionsUnavailableError(
        "", "Give the user the monitoring tag: rabbitmqctl set_user_tags warren monitoring"
    )
    assert error.advice == "Give the user the monitoring tag:"
    assert error.command == "rabbitmqctl set_user_tags warren monitoring"
    remedy = "Enable the plugin: rabbitmq-plugins enable rabbitmq_management. If you use a proxy, add its path."
    assert (PermissionsUnavailableError("", remedy).advice, PermissionsUnavailableError("", remedy).command) == (
        remedy,
        "",
    )
