"""Required roles and accessibility of every access page."""

import re

import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from tests.shell.test_landmarks import faults
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate

RISK = "code=unanchored&user=shipping&vhost=shop&permission=read&expression=orders"
PAGES = (
    *("", "/names?field=user", "/user?name=shipping", "/vhost?name=shop", "/object?vhost=shop&queue=orders.paid"),
    *("/users", "/vhosts", "/totals", "?vhost=shop"),
    *("/matches?vhost=shop&permission=read", "/match-counts?user=billing&vhost=shop&permission=read"),
    *("/user?name=shipping&vhost=shop", "/user?name=shipping&vhost=shop&format=csv"),
    *("/object?vhost=shop&exchange=orders", "/findings", "?format=csv", "/findings?format=csv"),
    *("/user?name=shipping&format=csv", "/vhost?name=shop&format=csv", "/object?vhost=shop&queue=a&format=csv"),
)
FOR_ADMINISTRATORS = (f"/findings/accept?{RISK}",)


@pytest.mark.parametrize(
    ("role", "pages", "accepting"),
    [
        (None, 404, 404),
        (Role.VIEWER, 403, 403),
        (Role.OPERATOR, 200, 403),
        (Role.ADMINISTRATOR, 200, 200),
    ],
)
def test_every_page_requires_its_role(shop: Broker, role: Role | None, pages: int, accepting: int) -> None:
    client = Client()
    client.force_login(make_user("mara", (role, shop) if role else (Role.ADMINISTRATOR, make_broker("other"))))
    found = {path: client.get(f"/brokers/{shop.pk}/access{path}").status_code for path in PAGES + FOR_ADMINISTRATORS}
    assert found == dict.fromkeys(PAGES, pages) | dict.fromkeys(FOR_ADMINISTRATORS, accepting)


def test_every_page_passes_accessibility_checks(shop: Broker) -> None:
    client = Client()
    client.force_login(make_user("mara", (Role.ADMINISTRATOR, shop)))
    asked = "?user=billing&operation=queue.purge&queue=orders.paid&vhost=shop"
    pages = [path for path in (*PAGES, *FOR_ADMINISTRATORS, asked) if not re.search("csv|names|totals|match", path)]
    found = {path: faults(read_html(client.get(f"/brokers/{shop.pk}/access{path}"))) for path in pages}
    assert {path: said for path, said in found.items() if said} == {}
