"""Users and vhosts on a real broker, and the broker in Warren."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import pika
import pytest
import requests

from brokers import by_broker
from brokers.access.models import Plan
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import edits_of
from brokers.access.plans.plan_storage import make
from brokers.registry.models import Broker
from tests.replays.conftest import worker
from tests.support.brokers import TestBroker
from tests.support.letters import watched

__all__ = ["worker"]


@dataclass
class Place:
    """A real broker with things of this test's own, which are deleted after it."""

    real: TestBroker
    broker: Broker
    mark: str = field(default_factory=lambda: secrets.token_hex(4))

    def name(self, what: str) -> str:
        """Return a name of this test's own."""
        return f"{what}-{self.mark}"

    def user(self, what: str, password: str = "first", tags: str = "") -> str:
        """Make a user."""
        name = self.name(what)
        self.real.api("PUT", f"users/{_q(name)}", {"password": password, "tags": tags})
        return name

    def vhost(self, what: str) -> str:
        """Make a vhost."""
        name = self.name(what)
        self.real.api("PUT", f"vhosts/{_q(name)}", {})
        return name

    def permit(self, user: str, vhost: str, configure: str = "", write: str = "", read: str = "") -> None:
        """Set a user's permissions."""
        row = {"configure": configure, "write": write, "read": read}
        self.real.api("PUT", f"permissions/{_q(vhost)}/{_q(user)}", row)

    def row(self, user: str, vhost: str) -> dict[str, str] | None:
        """Return a user's permissions, None for none."""
        found = self.real.api("GET", f"permissions/{_q(vhost)}/{_q(user)}", expect=(404,))
        return {name: found[name] for name in ("configure", "write", "read")} if found else None

    def is_there(self, vhost: str) -> bool:
        """Tell whether the broker has a vhost."""
        return vhost in self._names("vhosts")

    def plan(self, *edits: dict[str, Any]) -> Plan:
        """Plan edits."""
        return make(self.broker, edits_of(list(edits)), "tester")

    def apply(self, *edits: dict[str, Any]) -> tuple[Plan, dict[str, str]]:
        """Plan edits, apply them, and return the plan with the new passwords."""
        return apply(self.plan(*edits))

    def signs_in(self, user: str, password: str, vhost: str) -> bool:
        """Tell whether a password signs in by AMQP, and not to another user's management API by HTTP."""
        host, port = self.real.amqp.split("@")[1].split("/")[0].split(":")
        credentials = pika.PlainCredentials(user, password)
        try:
            pika.BlockingConnection(pika.ConnectionParameters(host, int(port), vhost, credentials)).close()
        except pika.exceptions.ProbableAuthenticationError:
            return False
        return True

    def whoami(self, user: str, password: str) -> int:
        """Return the status of a sign-in by HTTP."""
        auth = (user.encode(), password.encode())
        return requests.get(f"{self.real.management}/api/whoami", auth=auth, timeout=20).status_code

    def clean(self) -> None:
        """Delete what is marked as this test's."""
        for kind in ("users", "vhosts"):
            for name in self._names(kind):
                if self.mark in name:
                    self.real.api("DELETE", f"{kind}/{_q(name)}", expect=(404,))

    def _names(self, kind: str) -> list[str]:
        # RabbitMQ lists a vhost that is being deleted without its name, or as an empty list.
        return [one["name"] for one in self.real.api("GET", kind) if "name" in one]


def apply(plan: Plan, by_whom: str = "tester") -> tuple[Plan, dict[str, str]]:
    """Apply a plan at once."""
    lease = plan_runner.claim(plan, by_whom)
    result = plan_runner.run(plan, lease, lambda *_: None)
    plan_runner.finish(plan, lease, result.problem)
    return plan, result.passwords


@pytest.fixture
def place(broker: TestBroker, transactional_db: None) -> Iterator[Place]:
    """A place on each version there is."""
    made = Place(broker, watched(broker))
    yield made
    made.clean()
    by_broker.forget()


@pytest.fixture
def any_place(any_broker: TestBroker, transactional_db: None) -> Iterator[Place]:
    """A place on the newest version."""
    made = Place(any_broker, watched(any_broker))
    yield made
    made.clean()
    by_broker.forget()


def _q(name: str) -> str:
    return quote(name, safe="")


def told(plan: Plan) -> str:
    """Return what became of a plan, for a test that fails."""
    rows = plan.steps.values_list("kind", "user", "vhost", "before", "after", "outcome", "sentence")
    return "\n".join([plan.sentence, *(str(row) for row in rows.order_by("number"))])
