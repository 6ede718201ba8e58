"""A default quorum dead-letter queue under a catch-all policy, whose messages exceeded their delivery limit."""

import json
import shlex
from collections.abc import Iterator
from itertools import islice
from urllib.parse import quote, urlencode

import pytest

from brokers.detection.registry import get_detectors
from dashboard.accounts.models import Role
from tests.messages.auto_scans.site import Site
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.production_profile import LENGTH_LIMIT
from tests.support.waiting import scale_timeout
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import signed_in

COUNT = 40


class Incident(Site):
    def __init__(self, server: TestBroker, vhost: str) -> None:
        super().__init__(server, vhost)
        self.admin = make_user("admin", Role.ADMINISTRATOR)
        self.client = signed_in(self.admin)
        self.api_url = f"/api/v1/brokers/{self.broker.pk}/queues/{quote(vhost, safe='')}/dead"
        # Before 4.0, there is no default limit.
        self.defaults = LENGTH_LIMIT | ({"delivery-limit": 20} if server.release < (4, 0) else {})
        self.set_policy("defaults", self.defaults)
        quorum = {"x-queue-type": "quorum"}
        route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
        self.channel.queue_declare("dead", durable=True, arguments=quorum)
        self.channel.queue_declare("work", durable=True, arguments=quorum | route)
        self.publish("work", COUNT)
        self.crash_consumers("work", 21)
        self.published["dead"] = COUNT
        self.published["work"] = 0
        self.wait_until_ready("dead")
        self.poll()

    def crash_consumers(self, queue: str, times: int) -> None:
        for _ in range(times):
            self.wait_until_ready(queue)
            with self.connection.channel() as channel:
                list(islice(channel.consume(queue, inactivity_timeout=scale_timeout(30)), COUNT))

    def set_policy(self, name: str, definition: dict, priority: int = 0, kind: str = "policies") -> None:
        body = {"pattern": ".*", "apply-to": "queues", "priority": priority, "definition": definition}
        self.server.api("PUT", f"{kind}/{self.vhost}/{name}", body)

    def fetch_policies(self, kind: str = "policies") -> dict[str, dict]:
        return {policy["name"]: policy for policy in self.server.api("GET", f"{kind}/{self.vhost}")}

    def fetch_plan(self) -> dict:
        return self.client.get(f"{self.api_url}/limit-policy").json()

    def require_operator_policy(self) -> None:
        if self.server.release < (4, 0):
            pytest.skip("Before 4.0, the limit comes from a policy, which an operator policy can't override.")

    def remove_limit(self) -> None:
        """Let Warren save its operator policy, or else set the policy that it suggests."""
        plan = self.fetch_plan()
        if plan["can_apply"]:
            assert self.post(f"{self.api_url}/limit-policy").json()["state"] == "applied"
        else:
            self.run_command(plan["alternative"])

    def run_command(self, command: str) -> None:
        _, verb, _, priority, _, name, pattern, definition = shlex.split(command)
        body = {"pattern": pattern, "priority": int(priority.partition("=")[2]), "definition": json.loads(definition)}
        kind = "operator-policies" if verb == "set_operator_policy" else "policies"
        self.server.api("PUT", f"{kind}/{self.vhost}/{name}", body | {"apply-to": "queues"})

    def list_problems(self) -> list:
        findings = run_detector(get_detectors()["own_objects"], self.broker).findings
        return [one for one in findings if one.vhost == self.vhost]

    def build_url(self, page: str) -> str:
        return f"/brokers/{self.broker.pk}/{page}?{urlencode({'vhost': self.vhost, 'name': 'dead'})}"

    def post(self, url: str, **body: object):
        return self.client.post(url, body, "application/json")


@pytest.fixture
def incident(broker: TestBroker, vhost: str, transactional_db: None) -> Iterator[Incident]:
    made = Incident(broker, vhost)
    yield made
    made.connection.close()
