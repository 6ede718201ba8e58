"""Fixtures for a fake broker with realistic permissions."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import SimulatedCluster, simulated_cluster


def row(user: str, vhost: str, configure: str, write: str, read: str) -> dict[str, str]:
    return {"user": user, "vhost": vhost, "configure": configure, "write": write, "read": read}


def definitions() -> dict[str, Any]:
    tags = {"deploy": "administrator", "guest": "administrator", "warren": "monitoring"}
    users = ("billing", "deploy", "guest", "shipping", "unused", "warren")
    queues = {"shop": ("orders.created", "orders.paid", "old-orders", "shipping.eu"), "mail": ("welcome",)}
    return {
        "users": [{"name": name, "tags": tags.get(name, ""), "password_hash": "never-shown"} for name in users],
        "vhosts": [{"name": name} for name in ("/", "mail", "shop")],
        "permissions": [
            row("billing", "shop", "^$", "^orders", r"^orders\."),
            row("shipping", "shop", "", "", "orders"),
            row("shipping", "mail", "", "welcome*", ""),
            *(row("deploy", vhost, ".*", ".*", ".*") for vhost in ("/", "mail", "shop")),
            row("warren", "/", "", "", ""),
        ],
        "topic_permissions": [
            {"user": "billing", "vhost": "shop", "exchange": "orders", "write": r"^eu\.", "read": "^eu/"}
        ],
        "exchanges": [{"name": "orders", "vhost": "shop", "type": "topic"}],
        "queues": [{"name": name, "vhost": vhost} for vhost, names in queues.items() for name in names],
    }


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make pages wait for findings. By default they render without them after 0.1 s, too soon for a busy machine."""
    for module in ("permissions", "findings"):
        monkeypatch.setattr(f"dashboard.access.views.{module}._PATIENCE_S", 300.0)


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    """A fake broker that serves the definitions."""
    with simulated_cluster() as found:
        found.refuses["/api/definitions"] = (200, definitions())
        found.refuses["/api/connections"] = (200, [])
        yield found


@pytest.fixture
def shop(db: None, cluster: SimulatedCluster) -> Broker:
    """The fake broker, registered in Warren."""
    return make_broker("depot", management_url=cluster.url())


@pytest.fixture
def operator(shop: Broker) -> Client:
    """A client signed in as an operator of the broker."""
    client = Client()
    client.force_login(make_user("olga", (Role.OPERATOR, shop)))
    return client


@pytest.fixture
def of_mail(shop: Broker) -> Client:
    """A client signed in as an operator of the vhost `mail` only."""
    client = Client()
    client.force_login(make_user("milo", (Role.OPERATOR, shop, "mail")))
    return client
