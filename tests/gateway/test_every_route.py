"""Every route for every role: what a person may not do never reaches the broker, and nothing else is told of it."""

import json
import re
from base64 import b64encode

import pytest
from django.test import RequestFactory

from brokers.rabbitmq.http import Answer, Client
from dashboard.accounts import tokens
from dashboard.accounts.models import Grant, Power, Role
from dashboard.gateway.routes import _ROUTES, Needs, route_of
from dashboard.gateway.views import gateway
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db

NODE, TOTAL = "rabbit@hidden-node", 7_654_321
PEOPLE = [(role, vhost) for vhost in ("", "mine") for role in Role] + [(None, "")]
POWERS = {Needs.REPLAY, Needs.PURGE, Needs.CLOSE}


def item(vhost):
    """A thing of any kind: it names its vhost and node in each way that RabbitMQ has."""
    return {
        "vhost": vhost,
        "name": vhost,
        "queue": {"name": f"q-{vhost}", "vhost": vhost},
        "node": NODE,
        "members": [NODE],
        "cluster_state": {NODE: "running"},
        "channel_details": {"node": NODE},
    }


class PlayedBroker:
    """Answers each call as if there were the vhosts `mine` and `theirs`; notes what would have changed something."""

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
        elif named and path.startswith(("shovels", "federation-links")):
            told = [{**item(named), "dest_uri": "amqp://host/theirs", "reason": f"{NODE} is down"}]
        else:
            told = item(named) if named else [item("mine"), item("theirs")]
        return Answer(200, json.dumps(told).encode(), "application/json", 0.0, 0, url)


@pytest.fixture
def played(monkeypatch):
    broker = PlayedBroker()
    monkeypatch.setattr(Client, "request", broker.request)
    return broker


def calls(vhost):
    """Yield method, address, right and whether a vhost is named, of each route."""
    for route in _ROUTES:
        method, _, address = route.call.partition(" ")
        placed = "{vhost}" in address or address.startswith(("connections/{name}", "channels/{name}"))
        # Connections and channels are known by their names alone: theirs say of which vhost they are.
        address = address.replace("{vhost}", vhost).replace("{name}", f"of-{vhost}")
        address = re.sub(r"\{[^}]*\}", "x", address)
        found = route_of(method, address.split("/"))
        # The first route that fits counts.
        if found is not None and found[0] is route:
            yield method, address, route.needs, placed


def may(role, granted, needs, vhost):
    """Say whether somebody with a role, on the broker or on a vhost, may make a call on a vhost (none: the broker)."""
    if role is None:
        return False
    if needs in {Needs.SEE_ITEMS, Needs.SEE_BROKER}:
        return True
    least = {Needs.SEE: Role.VIEWER, **dict.fromkeys(POWERS, Role.OPERATOR)}.get(needs, Role.ADMINISTRATOR)
    reaches = not granted or (granted == vhost and needs is not Needs.ADMINISTER)
    return reaches and role >= least


@pytest.mark.parametrize(("role", "granted"), PEOPLE)
def test_each_role_gets_what_it_may_and_learns_nothing_else(played, role, granted):
    row = make_broker("shop", management_url="http://127.0.0.1:9")
    user = make_user("ada")
    if role:
        Grant.objects.create(
            user=user, role=role, broker=row, vhost_pattern=granted, **{f"may_{one.value}": True for one in Power}
        )
    token, _ = tokens.create(user, "tool")
    sign_in = "Basic " + b64encode(f"ada:{token}".encode()).decode()
    wrong = []
    for vhost in ("mine", "theirs") if granted else ("theirs",):
        for method, address, needs, placed in calls(vhost):
            played.changes.clear()
            request = RequestFactory().generic(
                method, f"/rabbitmq/shop/api/{address}", "{}", "application/json", headers={"Authorization": sign_in}
            )
            answer = gateway(request, "")
            allowed = may(role, granted, needs, vhost if placed else "")
            told = answer.content.decode().replace(address, "")
            secrets = ("theirs", NODE, str(TOTAL)) if granted or not role else ()
            if (answer.status_code == 200) != allowed or (played.changes and not allowed):
                wrong.append(f"{method} {address}: {answer.status_code} {told[:200]}")
            wrong += [f"{method} {address} tells {one}" for one in secrets if one in told]
    assert wrong == []
