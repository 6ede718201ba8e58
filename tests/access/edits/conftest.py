"""Fixtures that create users and vhosts on a real broker that is registered in Warren."""

import secrets
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import quote

import pika
import pytest
import requests

from brokers.access.models import Plan
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import parse_edits
from brokers.access.plans.plan_storage import create_access_plan
from brokers.core import by_broker
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.operations.actions.revocations import close_connections
from tests.messages.replays.conftest import worker
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

__all__ = ["worker"]


@dataclass
class BrokerSandbox:
    """A real broker plus the users and vhosts that one test creates, which are deleted afterwards."""

    real: TestBroker
    broker: Broker
    mark: str = field(default_factory=lambda: secrets.token_hex(4))

    def name(self, what: str) -> str:
        """Return a name that is unique to this test."""
        return f"{what}-{self.mark}"

    def user(self, what: str, password: str = "first", tags: str = "") -> str:
        """Create a user and return its name."""
        name = self.name(what)
        self.real.api("PUT", f"users/{_q(name)}", {"password": password, "tags": tags})
        return name

    def vhost(self, what: str) -> str:
        """Create a vhost and return its name."""
        name = self.name(what)
        self.real.add_vhost(name)
        return name

    def permit(self, user: str, vhost: str, configure: str = "", write: str = "", read: str = "") -> None:
        """Set a user's permissions."""
        row = {"configure": configure, "write": write, "read": read}
        self.real.api("PUT", f"permissions/{_q(vhost)}/{_q(user)}", row)

    def row(self, user: str, vhost: str) -> dict[str, str] | None:
        """Return a user's permissions in a vhost, or None if there are none."""
        found = self.real.api("GET", f"permissions/{_q(vhost)}/{_q(user)}", expect=(404,))
        return {name: found[name] for name in ("configure", "write", "read")} if found else None

    def has_vhost(self, vhost: str) -> bool:
        return vhost in self._names("vhosts")

    def plan(self, *edits: dict[str, Any]) -> Plan:
        """Create a plan from the edits."""
        return create_access_plan(self.broker, parse_edits(list(edits)), "tester")

    def apply(self, *edits: dict[str, Any]) -> tuple[Plan, dict[str, str]]:
        """Plan edits, apply them, and return the plan with the new passwords."""
        return apply(self.plan(*edits))

    def can_sign_in(self, user: str, password: str, vhost: str) -> bool:
        """Return whether the user can connect over AMQP with this password."""
        host, port = self.real.amqp.split("@")[1].split("/")[0].split(":")
        credentials = pika.PlainCredentials(user, password)
        try:
            pika.BlockingConnection(pika.ConnectionParameters(host, int(port), vhost, credentials)).close()
        except pika.exceptions.ProbableAuthenticationError:
            return False
        return True

    def whoami(self, user: str, password: str) -> int:
        """Return the HTTP status of /api/whoami for these credentials."""
        auth = (user.encode(), password.encode())
        return requests.get(f"{self.real.management}/api/whoami", auth=auth, timeout=scale_timeout(20)).status_code

    def clean(self) -> None:
        """Delete the users and vhosts that this test created."""
        for kind in ("users", "vhosts"):
            for name in self._names(kind):
                if self.mark in name:
                    self.real.api("DELETE", f"{kind}/{_q(name)}", expect=(404,))

    def _names(self, kind: str) -> list[str]:
        # RabbitMQ lists a vhost that is being deleted without its name, or as an empty list.
        return [one["name"] for one in self.real.api("GET", kind) if "name" in one]


def apply(plan: Plan, by_whom: str = "tester") -> tuple[Plan, dict[str, str]]:
    """Apply a plan synchronously, and return it with the new passwords."""
    lease = plan_runner.claim_plan(plan, by_whom)
    result = plan_runner.run_plan(plan, lease, lambda *_: None)
    finish_plan(plan, lease, result.problem)
    return plan, result.passwords


@pytest.fixture
def place(broker: TestBroker, transactional_db: None) -> Iterator[BrokerSandbox]:
    """A sandbox on each supported RabbitMQ version."""
    made = BrokerSandbox(broker, register_test_broker(broker))
    yield made
    made.clean()
    by_broker.clear_broker_caches()


@pytest.fixture
def any_place(any_broker: TestBroker, transactional_db: None) -> Iterator[BrokerSandbox]:
    """A sandbox on the newest RabbitMQ version."""
    made = BrokerSandbox(any_broker, register_test_broker(any_broker))
    yield made
    made.clean()
    by_broker.clear_broker_caches()


def _q(name: str) -> str:
    return quote(name, safe="")


def describe_plan(plan: Plan) -> str:
    """Return the plan's outcome and steps, for use in assertion messages."""
    rows = plan.steps.values_list("kind", "user", "vhost", "before", "after", "outcome", "detail")
    return "\n".join([plan.detail, *(str(row) for row in rows.order_by("number"))])


def finish_plan(plan, lease, problem=""):
    close = partial(close_connections, get_command_line_actor(), plan.broker, f"plan {plan.pk}")
    plan_runner.finish_plan(plan, lease, problem, close, closes_all=False)
