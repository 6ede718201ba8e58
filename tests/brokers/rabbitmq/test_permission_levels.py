"""A user created with the printed commands of a level can use each feature that is listed for it."""

import secrets
import shlex
from collections.abc import Callable, Iterator
from contextlib import closing
from html import unescape
from pathlib import Path
from typing import Any

import pika
import pytest
from django.test import Client

from brokers.cluster.probe import flow
from brokers.cluster.probe import services as probes
from brokers.cluster.probe.load import processes
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.messages.jobs.archive import archiving
from brokers.messages.reading import lock_cleanup, queue_lock
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.rabbitmq.connect import permission_levels
from brokers.rabbitmq.connect.amqp_steps import run_amqp_checks
from brokers.rabbitmq.connect.features import GrantedPermissions, check_available_features
from brokers.rabbitmq.connect.permission_levels import FEATURES, LEVELS, PermissionLevel, get_required_level
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.rabbitmq.management.client import Management
from brokers.registry import services
from brokers.registry.connections import get_amqp_address, get_http_clients
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from brokers.topology.definition_backups import export_broker_definitions
from brokers.topology.reading import fetch_topology
from brokers.topology.retry import plan_retry
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import Role
from dashboard.topology import actions as retries
from tests.messages.tap.support import read_bodies, set_tracing, watch
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, replay
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.amqp10]
AddBroker = Callable[[PermissionLevel], Broker]


@pytest.fixture
def add_broker(broker: TestBroker, vhost: str) -> Iterator[AddBroker]:
    """Add the broker with a monitoring user and a management user of a level, both created from the printed script."""
    names: list[str] = []

    def create(level: PermissionLevel) -> str:
        names.append(name := f"{level.username}-{secrets.token_hex(4)}")
        match [shlex.split(line)[1:] for line in level.user_creation_script.splitlines()]:
            case [["add_user", _], ["set_user_tags", _, *tags], ["set_permissions", "-p", "/", _, *patterns]]:
                broker.api("PUT", f"users/{name}", {"password": name, "tags": ",".join(tags)})
                row = dict(zip(("configure", "write", "read"), patterns, strict=True))
                broker.api("PUT", f"permissions/{vhost}/{name}", row)
            case other:
                pytest.fail(f"Unexpected commands: {other}")
        return name

    def add(level: PermissionLevel) -> Broker:
        monitor, user = create(LEVELS[0]), create(level)
        users = {"username": monitor, "password": monitor, "acting_username": user, "acting_password": user}
        return services.add_broker(BrokerInput(name=user, management_url=broker.management, **users))

    yield add
    for name in names:
        broker.delete_user(name)


class Features:
    """Uses each feature once."""

    def __init__(self, broker: TestBroker, vhost: str, row: Broker) -> None:
        self.broker, self.vhost, self.row = broker, vhost, row
        self.api = make_api_client(make_user("root", Role.ADMINISTRATOR))
        self.shop = Shop(broker, vhost)
        self.queues = f"/brokers/{row.pk}/queues/{vhost}"

    def operate(self, name: str, /, **values: Any) -> None:
        answer = self.api.call("POST", f"/brokers/{self.row.pk}/operations/{name}", {"vhost": self.vhost, **values})
        assert answer.status_code == 200, answer.content

    def monitor(self) -> None:
        management = Management(get_http_clients(self.row).endpoint)
        assert management.list_nodes()
        assert {queue.name for queue in management.list_queues(self.vhost)} == {"work", "dead"}

    def peek(self) -> None:
        self.shop.dead_letter([b"1", b"2"])
        seen: list[PeekedMessage] = []
        peeking.peek_queue(self.row, self.vhost, "dead", 2, each=seen.append, allow_policy=False)
        assert len(seen) == 2
        assert len(archiving.archive_messages(self.row, self.vhost, "dead", 1, "").ids) == 1
        assert self.api.status(f"{self.queues}/dead/messages?confirm=dead", "DELETE") == 200
        assert self.shop.count("dead") == 0

    def publish(self) -> None:
        assert self.api.status(f"{self.queues}/work/publish", "POST", {"messages": [{}]}) == 200
        assert self.shop.bodies("work") == [b""]

    def watch_live(self) -> None:
        self.shop.channel.queue_bind("work", "amq.topic", "order.*")
        set_tracing(self.broker, self.vhost)
        with watch(self.row, self.vhost) as session:
            self.shop.channel.basic_publish("amq.topic", "order.new", b"1")
            assert read_bodies(session, 1) == [b"1"]
        assert [body for _, _, body in self.shop.take("work")] == [b"1"]

    def replay(self, user_id: str | None = None) -> None:
        self.shop.dead_letter([b"1"], lambda _: pika.BasicProperties(user_id=user_id))
        job = replay(self.row, self.vhost)
        assert [(body, properties.user_id) for _, properties, body in self.shop.take("work")] == [(b"1", user_id)], job

    def keep_user_id(self) -> None:
        self.replay(self.broker.username)

    def safety_queue(self) -> None:
        limited = {"x-queue-type": "quorum", "x-delivery-limit": 0}
        self.shop.channel.queue_declare("limited", durable=True, arguments=limited)
        with queue_lock.lock_queue(self.row, self.vhost, "limited") as hold:
            assert hold.create_temporary_policy(
                CrashProtection.SAFETY_QUEUE, fetch_queue_info(self.row, self.vhost, "limited", 1)
            )
        assert lock_cleanup.find_leftover_temporary_policy(self.row, self.vhost, "limited") is None

    def probe(self) -> None:
        for protocol in flow.PROTOCOLS if self.broker.release >= (4,) else flow.PROTOCOLS[:1]:
            for queue_type in ("classic", "quorum"):
                rounds = probes.probe_broker(self.row, probes.ProbeSettings(self.vhost, queue_type, protocol))
                assert {one.detail for one in rounds} == {""}

    def load_test(self) -> None:
        address = get_amqp_address(self.row, self.vhost)
        with closing(
            processes.generate_load(address.endpoint, address.url, LoadTestSettings(self.vhost, rate=50))
        ) as tallies:
            assert any(tally.deliveries.total() for tally in tallies)

    def policies(self) -> None:
        self.operate("policy.set", name="limit", pattern="^nothing$", definition={"max-length": 5})
        self.operate("policy.delete", name="limit")
        plugins = self.broker.api("GET", "nodes")[0].get("enabled_plugins", ())
        if "rabbitmq_shovel_management" in plugins:
            self.operate("shovel.declare", name="move", source_queue="limited", target_queue="dead")
            self.operate("shovel.delete", name="move")
        if "rabbitmq_federation_management" in plugins:
            self.operate("federation_upstream.set", name="unused", uri=f"amqp:///{self.vhost}")
            self.operate("federation_upstream.delete", name="unused")

    def topology(self) -> None:
        self.operate("exchange.declare", name="events", type="topic")
        self.operate("queue.declare", name="audit", arguments={"x-dead-letter-exchange": "events"})
        self.operate("binding.add", source="events", destination="audit", routing_key="#")
        self.operate("queue.delete", name="audit")
        self.operate("exchange.delete", name="events")

    def retry(self) -> None:
        self.shop.channel.queue_declare("jobs", durable=True)
        plan = plan_retry(fetch_topology(self.row, self.vhost), self.vhost, "jobs", [150], "jobs.dlq")
        retries.set_up_delayed_retries(get_command_line_actor(), self.row, plan)
        assert self.shop.count("jobs.dlq") == 0

    def close_connection(self) -> None:
        connection = self.broker.connect(self.vhost, name="to close")

        def names() -> list[str]:
            listed = self.broker.api("GET", f"vhosts/{self.vhost}/connections")
            return [one["name"] for one in listed if one.get("user_provided_name") == "to close"]

        wait_until(names, 30, "the connection to be listed")
        self.operate("connection.close", name=names()[0])
        with pytest.raises(pika.exceptions.ConnectionClosedByBroker):
            connection.process_data_events(30)

    def access(self) -> None:
        self.operate("permission.set", user=self.row.username, read="^audit$")
        self.operate("operator_policy.set", name="cap", pattern="^nothing$", definition={"max-length": 5})

    def definitions(self) -> None:
        assert self.vhost in {vhost["name"] for vhost in export_broker_definitions(self.row)["vhosts"]}


USES: dict[str, Callable[[Features], None]] = {
    "Metrics, problems and topology": Features.monitor,
    "Peek, archive and purge": Features.peek,
    "Publish": Features.publish,
    "Watch live": Features.watch_live,
    "Replay": Features.replay,
    "Safety queue for messages at their delivery limit": Features.safety_queue,
    "Flow probe": Features.probe,
    "Load test": Features.load_test,
    "Policies, shovels and federation": Features.policies,
    "Queues, exchanges and bindings": Features.topology,
    "Retry builder": Features.retry,
    "Close connections": Features.close_connection,
    "Users, permissions, vhosts and operator policies": Features.access,
    "Definitions: export, backup and import": Features.definitions,
    "Keep user_id on replay": Features.keep_user_id,
}


def test_every_feature_has_a_test() -> None:
    assert set(USES) == {feature.name for feature in FEATURES}


@pytest.mark.slow
@pytest.mark.parametrize("level", LEVELS, ids=lambda level: level.title)
def test_each_listed_feature_works(
    broker: TestBroker, vhost: str, add_broker: AddBroker, level: PermissionLevel
) -> None:
    row = add_broker(level)
    listed = [feature.name for feature in FEATURES if LEVELS.index(get_required_level(feature)) <= LEVELS.index(level)]
    endpoint = get_http_clients(row).endpoint
    overview = Management(endpoint).fetch_overview()
    _, by_vhost = run_amqp_checks(endpoint, overview, [vhost], lambda most: most)
    tags = [Management(user).whoami().tag_set for user in (endpoint, endpoint.with_management_user())]
    step = check_available_features(GrantedPermissions(endpoint.acting_username, *tags, by_vhost, 1))
    assert [feature.name for feature in step.features if feature.verdict is CheckStatus.OK] == listed

    features = Features(broker, vhost, row)
    with closing(features.shop):
        for name in listed:
            USES[name](features)


def test_refusals_name_the_permission_and_the_vhost(broker: TestBroker, vhost: str, add_broker: AddBroker) -> None:
    row = add_broker(LEVELS[0])
    broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    message = {"properties": {}, "routing_key": "work", "payload": "", "payload_encoding": "string"}
    broker.api("POST", f"exchanges/{vhost}/amq.default/publish", message)
    api = make_api_client(make_user("root", Role.ADMINISTRATOR))

    def refusal(operation: str, **values: Any) -> str:
        detail = api.call("POST", f"/brokers/{row.pk}/operations/{operation}", {"vhost": vhost, **values}).json()
        assert f"vhost “{vhost}”" in detail["detail"]
        assert "password" not in detail["detail"]
        return str(detail["detail"])

    assert "the configure permission" in refusal("queue.declare", name="new")
    assert "the configure permission" in refusal("exchange.declare", name="new", type="topic")
    assert "the write permission on queue “work”" in refusal("binding.add", source="amq.topic", destination="work")
    assert "the policymaker tag" in refusal("policy.set", name="p", pattern="^x$", definition={"max-length": 5})
    peek = api.call("GET", f"/brokers/{row.pk}/queues/{vhost}/work/messages").json()["detail"]
    assert f"queue “work” in vhost “{vhost}”: {row.acting_username} needs the read permission" in peek
    broker.api("DELETE", f"permissions/{vhost}/{row.acting_username}")
    assert "permissions in vhost" in refusal("queue.declare", name="new")


def test_form_and_docs_show_the_permission_table(client: Client) -> None:
    assert (
        permission_levels.render_levels_as_markdown()
        in (Path(__file__).parents[3] / "docs/guides/start/brokers.md").read_text()
    )
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    page = unescape(read_html(client.get("/settings/brokers/add")))
    assert all(level.user_creation_script in page for level in LEVELS)
    assert all(feature.name in page for feature in FEATURES)
