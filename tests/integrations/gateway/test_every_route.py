"""Tests every route with every role: forbidden requests never reach the broker and leak nothing."""

import json
import re
from base64 import b64encode

import pytest
from django.test import RequestFactory

from brokers.messages.content.models import MaskingRule
from brokers.rabbitmq.http.client import BrokerResponse, Client
from dashboard.accounts import tokens
from dashboard.accounts.models import Grant, Permission, Role
from dashboard.integrations.gateway.routes import _ROUTES, RouteRequirement, find_route
from dashboard.integrations.gateway.views import gateway_view
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db

NODE, TOTAL = "rabbit@hidden-node", 7_654_321
PEOPLE = [(role, vhost) for vhost in ("", "mine") for role in Role] + [(None, "")]
PERMISSIONS = {RouteRequirement.REPLAY, RouteRequirement.PURGE, RouteRequirement.CLOSE}


def item(vhost):
    """Return a generic object that names its vhost and node in every field that RabbitMQ uses for them."""
    return {
        "vhost": vhost,
        "name": vhost,
        "queue": {"name": f"q-{vhost}", "vhost": vhost},
        "node": NODE,
        "members": [NODE],
        "cluster_state": {NODE: "running"},
        "channel_details": {"node": NODE},
    }


class FakeBroker:
    """A fake broker with the vhosts `mine` and `theirs` that records every write request."""

    def __init__(self):
        self.changes = []

    def request(self, method, url, **_):
        """Stand in for `Client.request`."""
        path = url.partition("/api/")[2].partition("?")[0]
        if method != "GET":
            self.changes.append(f"{method} {path}")
        named = next((vhost for vhost in ("theirs", "mine") if vhost in path), "")
        if path == "overview":
            told = {"rabbitmq_version": "4.3.6", "queue_totals": {"messages": TOTAL}, "node": NODE}
        elif method != "GET" or path in {"cluster-name", "extensions", "version"} or path.startswith("aliveness"):
            told = {"name": "shop"}
        elif named and path.startswith("permissions/"):
            told = {"user": "x", "vhost": named, "configure": "", "write": "", "read": ""}
        elif named and path.startswith(("shovels", "federation-links")):
            told = [{**item(named), "dest_uri": "amqp://host/theirs", "reason": f"{NODE} is down"}]
        else:
            told = item(named) if named else [item("mine"), item("theirs")]
        return BrokerResponse(200, json.dumps(told).encode(), "application/json", 0.0, 0, url)


@pytest.fixture
def played(monkeypatch):
    broker = FakeBroker()
    monkeypatch.setattr(Client, "request", broker.request)
    return broker


def iter_routes(vhost):
    """Yield each route's method, path and required permission, and whether it names a vhost."""
    for route in _ROUTES:
        method, _, address = route.call.partition(" ")
        placed = "{vhost}" in address or address.startswith(("connections/{name}", "channels/{name}"))
        # Connections and channels are identified by name only, so these names include the vhost.
        address = address.replace("{vhost}", vhost).replace("{name}", f"of-{vhost}")
        address = re.sub(r"\{[^}]*\}", "x", address)
        found = find_route(method, address.split("/"))
        # The first matching route wins.
        if found is not None and found[0] is route:
            yield method, address, route.needs, placed


def is_allowed(role, granted, needs, vhost):
    """Return whether a role, granted on the broker or on one vhost, permits a call.

    An empty `vhost` means a broker-wide call.
    """
    if role is None:
        return False
    if needs in {RouteRequirement.SEE_ITEMS, RouteRequirement.SEE_BROKER}:
        return True
    least = {RouteRequirement.SEE: Role.VIEWER, **dict.fromkeys(PERMISSIONS, Role.OPERATOR)}.get(
        needs, Role.ADMINISTRATOR
    )
    reaches = not granted or (granted == vhost and needs is not RouteRequirement.ADMINISTER)
    return reaches and role >= least


@pytest.mark.slow
@pytest.mark.parametrize(("role", "granted"), PEOPLE)
def test_every_route_enforces_roles_without_leaking_data(played, role, granted):
    row = make_broker("shop", management_url="http://127.0.0.1:9")
    user = make_user("ada")
    if role:
        Grant.objects.create(
            user=user, role=role, broker=row, vhost_pattern=granted, **{one.grant_field: True for one in Permission}
        )
    # With masking rules, Warren answers a `get` over AMQP, which the fake broker lacks.
    MaskingRule.objects.all().delete()
    # The fake broker has no topology for the loss check to read, and consent must not widen a role.
    token, _ = tokens.create_token(user, "tool", allow_message_loss=True)
    sign_in = "Basic " + b64encode(f"ada:{token}".encode()).decode()
    wrong = []
    for vhost in ("mine", "theirs") if granted else ("theirs",):
        for method, address, needs, placed in iter_routes(vhost):
            played.changes.clear()
            request = RequestFactory().generic(
                method, f"/rabbitmq/shop/api/{address}", "{}", "application/json", headers={"Authorization": sign_in}
            )
            answer = gateway_view(request, "")
            allowed = is_allowed(role, granted, needs, vhost if placed else "")
            told = read_html(answer).replace(address, "")
            secrets = ("theirs", NODE, str(TOTAL)) if granted or not role else ()
            if (answer.status_code == 200) != allowed or (played.changes and not allowed):
                wrong.append(f"{method} {address}: {answer.status_code} {told[:200]}")
            wrong += [f"{method} {address} tells {one}" for one in secrets if one in told]
    assert wrong == []
