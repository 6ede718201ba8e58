"""Without consent, no change to a broker loses a message unless deleting it was the request.

Each change runs in the way that would do the most harm, through the API and through the gateway.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any
from urllib.parse import quote, urlsplit

import pika
import pytest

from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import get_management_user_client
from dashboard.integrations.gateway.routes import _ROUTES
from tests.operations.losses.conftest import Site, close_connection
from tests.support.waiting import wait_until


class Outcome(Enum):
    APPLIED = "applied"
    REFUSED = "refused by Warren"
    # A single node, or this RabbitMQ version, may reject the change.
    UP_TO_RABBITMQ = "applied, or rejected by RabbitMQ"


APPLIED, REFUSED, UP_TO_RABBITMQ = Outcome


@dataclass(frozen=True)
class Case:
    """`prepare` may return more values. `deletes` names the queues whose messages the request is meant to delete.

    The value `{vhost}` is replaced. `call` is a gateway request, for which `values` is the body.
    """

    outcome: Outcome
    values: Mapping[str, Any] = field(default_factory=dict)
    prepare: Callable[[Site], Mapping[str, Any] | None] = lambda _site: None
    deletes: frozenset[str] = frozenset()
    call: str = ""


def add_user(site: Site) -> None:
    site.rabbit.api("PUT", f"users/{site.vhost}", {"password": "secret", "tags": ""})
    site.put("permissions", site.vhost, dict.fromkeys(("configure", "write", "read"), ".*"))


CLIENTS: list[pika.BlockingConnection] = []


def connect_client(site: Site) -> dict[str, str]:
    """Connect a client that owns the exclusive queue `private`, and return the connection's name."""
    add_user(site)
    amqp = urlsplit(site.rabbit.amqp)
    url = f"amqp://{site.vhost}:secret@{amqp.hostname}:{amqp.port}/{site.vhost}"
    CLIENTS.append(pika.BlockingConnection(pika.URLParameters(url)))
    CLIENTS[-1].channel().queue_declare("private", exclusive=True)
    site.fill("private", 7)
    name = wait_until(lambda: (site.get("queues", "private").get("owner_pid_details") or {}).get("name"), 60, "owner")
    wait_until(lambda: site.rabbit.api("GET", f"connections/{quote(name)}", expect=(404,)), 60, "connection")
    return {"name": name}


def connect_user(site: Site) -> None:
    connect_client(site)


def hide_limit(kind: str) -> Callable[[Site], None]:
    def prepare(site: Site) -> None:
        site.set_policy("high", "^plain$", {"max-length": 1000}, 2, kind)
        site.set_policy("low", "^plain$", {"max-length": 2}, 1, kind)

    return prepare


def start_blocked_shovel(site: Site) -> None:
    """Start a shovel that is the only consumer of an auto-delete queue, and whose target rejects everything."""
    site.rabbit.skip_without("rabbitmq_shovel_management")
    site.put("queues", "temporary", {"durable": True, "auto_delete": True})
    site.fill("temporary", 7)
    site.declare("closed", max_length=0, overflow="reject-publish")
    here = f"amqp:///{site.vhost}"
    ends = {"src-uri": here, "src-queue": "temporary", "dest-uri": here, "dest-queue": "closed"}
    site.put("parameters/shovel", site.vhost, {"value": {**ends, "src-prefetch-count": 1}})

    def is_reported() -> bool:
        consumers = site.rabbit.api("GET", f"consumers/{site.vhost}")
        return sum(row["vhost"] == site.vhost for row in site.rabbit.api("GET", "connections")) >= 3 and bool(consumers)

    wait_until(is_reported, 60, "the shovel consumes")


def add_upstream(site: Site) -> None:
    site.rabbit.skip_without("rabbitmq_federation_management")
    site.put("parameters/federation-upstream", "far", {"value": {"uri": f"amqp:///{site.vhost}", "exchange": "dlx"}})


def start_link(site: Site) -> dict[str, str]:
    add_upstream(site)
    site.put("exchanges", "federated", {"type": "fanout"})
    site.put("policies", "federate", {"pattern": "^federated$", "definition": {"federation-upstream": "far"}})
    [link] = wait_until(lambda: site.rabbit.api("GET", f"federation-links/{site.vhost}"), 60, "the link starts")
    return {"name": link["id"], "node": link["node"]}


def name_node(site: Site) -> dict[str, str]:
    return {"node": site.rabbit.api("GET", "overview")["node"]}


def add_topic_permission(site: Site) -> None:
    add_user(site)
    site.put("topic-permissions", site.vhost, {"exchange": "amq.topic", "write": "", "read": ""})


def put_first(path: str, body: Any, method: str = "PUT") -> Callable[[Site], None]:
    def prepare(site: Site) -> None:
        add_user(site)
        site.rabbit.api(method, path.format(vhost=site.vhost), body, expect=(404, 405))

    return prepare


CAP = {"pattern": "^plain$", "definition": {"max-length": 2}, "priority": 5}
OWN = {"name": "{vhost}"}
CLIENT = {"user": "{vhost}"}
TO_DEAD = {"source": "dlx", "destination": "dead"}
PRIVATE = frozenset({"private"})
# A new operation fails `test_every_change_is_listed` until it has an entry.
OPERATION_CASES = {
    "connection.close": [Case(REFUSED, prepare=connect_client)],
    "queue.declare": [
        Case(APPLIED, {"name": "new"}),
        Case(UP_TO_RABBITMQ, {"name": "plain", "arguments": {"x-max-length": 1}}),
    ],
    "queue.purge": [Case(APPLIED, {"name": "plain"}, deletes=frozenset({"plain"}))],
    "queue.delete": [Case(APPLIED, {"name": "plain"}, deletes=frozenset({"plain"})), Case(REFUSED, {"name": "dead"})],
    "exchange.declare": [Case(APPLIED, {"name": "new"}), Case(UP_TO_RABBITMQ, {"name": "dlx", "type": "direct"})],
    "exchange.delete": [Case(APPLIED, {"name": "events"}), Case(REFUSED, {"name": "dlx"})],
    "binding.add": [Case(APPLIED, {"source": "events", "destination": "full"})],
    "binding.delete": [Case(APPLIED, {"source": "events", "destination": "plain"}), Case(REFUSED, TO_DEAD)],
    "policy.set": [
        Case(APPLIED, {"name": "roomy", **CAP, "definition": {"max-length": 1000}}),
        Case(REFUSED, {"name": "cap", **CAP}),
        Case(REFUSED, {"name": "ttl", "pattern": "^orders$", "priority": 5, "definition": {"message-ttl": 999_999}}),
    ],
    "policy.delete": [Case(REFUSED, {"name": "high"}, hide_limit("policies")), Case(REFUSED, {"name": "dlx"})],
    "operator_policy.set": [Case(REFUSED, {"name": "cap", **CAP})],
    "operator_policy.delete": [Case(REFUSED, {"name": "high"}, hide_limit("operator-policies"))],
    "shovel.declare": [
        Case(REFUSED, {**OWN, "source_queue": "plain", "target_queue": "full"}),
        Case(REFUSED, {**OWN, "source_queue": "quorum", "target_queue": "closed"}, start_blocked_shovel),
    ],
    "shovel.delete": [Case(REFUSED, OWN, start_blocked_shovel)],
    "shovel.restart": [Case(REFUSED, OWN, start_blocked_shovel)],
    "federation_upstream.set": [Case(APPLIED, {"name": "far", "max_hops": 2}, add_upstream)],
    "federation_upstream.delete": [Case(APPLIED, {"name": "far"}, add_upstream)],
    "federation_link.restart": [Case(APPLIED, prepare=start_link)],
    "parameter.set": [Case(REFUSED, {"component": "operator_policy", "name": "cap", "value": CAP})],
    "parameter.delete": [
        Case(REFUSED, {"component": "operator_policy", "name": "high"}, hide_limit("operator-policies"))
    ],
    "global_parameter.set": [Case(APPLIED, {**OWN, "value": "text"})],
    "global_parameter.delete": [Case(APPLIED, OWN, put_first("global-parameters/{vhost}", {"value": "text"}))],
    "vhost.set": [Case(APPLIED, {"description": "Changed", "default_queue_type": "quorum"})],
    "vhost.protect": [Case(UP_TO_RABBITMQ)],
    "vhost.unprotect": [Case(UP_TO_RABBITMQ, prepare=put_first("vhosts/{vhost}/deletion/protection", {}, "POST"))],
    "vhost.start": [Case(APPLIED, prepare=name_node)],
    "user.set": [Case(APPLIED, {**OWN, "tags": "monitoring"}, connect_user)],
    # A revocation always applies, and RabbitMQ deletes the user's exclusive queues with its connections.
    "user.delete": [Case(APPLIED, OWN, connect_user, deletes=PRIVATE)],
    "permission.set": [Case(APPLIED, {**CLIENT, "read": "^$"}, add_user)],
    "permission.delete": [Case(APPLIED, CLIENT, add_user)],
    "topic_permission.set": [Case(APPLIED, {**CLIENT, "exchange": "amq.topic", "write": "^a"}, add_user)],
    "topic_permission.delete": [Case(APPLIED, {**CLIENT, "exchange": "amq.topic"}, add_topic_permission)],
    "super_stream.declare": [Case(UP_TO_RABBITMQ, {"name": "ledger", "partitions": 1})],
    "replica.add": [Case(UP_TO_RABBITMQ, {"name": "quorum"}, name_node)],
    "replica.delete": [Case(UP_TO_RABBITMQ, {"name": "quorum"}, name_node)],
    "node.grow": [Case(UP_TO_RABBITMQ, {"queue_pattern": "^quorum$"}, name_node)],
    "node.shrink": [Case(UP_TO_RABBITMQ, prepare=name_node)],
    "leader.rebalance": [Case(APPLIED)],
    "feature_flag.enable": [Case(APPLIED, {"name": "quorum_queue"})],
}
MESSAGE = {"routing_key": "full", "payload": "new", "payload_encoding": "string", "properties": {}}
GET = {"count": 3, "ackmode": "ack_requeue_false", "encoding": "auto"}
ALL = frozenset({"orders", "dead", "plain", "full", "quorum"})
# The changes that only the gateway offers.
GATEWAY_CASES = {
    "messages.get": Case(APPLIED, GET, deletes=frozenset({"plain"}), call="POST queues/{vhost}/plain/get"),
    "messages.publish": Case(REFUSED, MESSAGE, call="POST exchanges/{vhost}/amq.default/publish"),
    "queue.action": Case(UP_TO_RABBITMQ, {"action": "sync"}, call="POST queues/{vhost}/plain/actions"),
    "definitions.import": Case(REFUSED, {"policies": [{"name": "cap", **CAP}]}, call="POST definitions/{vhost}"),
    "connection.close_of_user": Case(REFUSED, prepare=connect_user, call="DELETE connections/username/{vhost}"),
    "vhost.delete": Case(APPLIED, deletes=ALL, call="DELETE vhosts/{vhost}"),
    "vhost_limit.set": Case(APPLIED, {"value": 1}, call="PUT vhost-limits/{vhost}/max-queues"),
    "vhost_limit.clear": Case(
        APPLIED,
        prepare=put_first("vhost-limits/{vhost}/max-queues", {"value": 99}),
        call="DELETE vhost-limits/{vhost}/max-queues",
    ),
    "user_limit.set": Case(APPLIED, {"value": 0}, connect_user, call="PUT user-limits/{vhost}/max-connections"),
    "user_limit.clear": Case(
        APPLIED,
        prepare=put_first("user-limits/{vhost}/max-connections", {"value": 9}),
        call="DELETE user-limits/{vhost}/max-connections",
    ),
    "parameter.clear": Case(REFUSED, prepare=start_blocked_shovel, call="DELETE parameters/shovel/{vhost}/{vhost}"),
    "global_parameter.clear": Case(
        APPLIED,
        prepare=put_first("global-parameters/{vhost}", {"value": "text"}),
        call="DELETE global-parameters/{vhost}",
    ),
}
RUNS = [
    pytest.param(name, case, interface, id=f"{name}-{number}-{interface}")
    for name, cases in OPERATION_CASES.items()
    for number, case in enumerate(cases)
    for interface in ("api", "gateway")
] + [pytest.param(name, case, "gateway", id=name) for name, case in GATEWAY_CASES.items()]


@pytest.fixture
def stocked(site: Site):
    site.add_dead_letter_route()
    site.fill("dead", 5)
    site.declare("plain", 20)
    site.bind("events", "fanout", "plain")
    site.declare("full", 10, max_length=10)
    site.declare("quorum", 10, queue_type="quorum")
    yield site
    while CLIENTS:
        close_connection(CLIENTS.pop())
    site.rabbit.api("DELETE", f"vhosts/{site.vhost}/deletion/protection", expect=(404, 405))
    site.rabbit.api("DELETE", f"global-parameters/{site.vhost}", expect=(404,))
    site.rabbit.delete_user(site.vhost)


def count_messages(site: Site) -> dict[str, int]:
    """Count the messages in each queue, including the unacked ones of classic queues."""
    listed = site.rabbit.api("GET", f"queues/{site.vhost}?disable_stats=true&enable_queue_totals=true", expect=(404,))
    counts = {
        row["name"]: row["messages"] if row["type"] == "classic" else site.count(row["name"]) for row in listed or ()
    }
    return {name: count for name, count in counts.items() if count}


def send(site: Site, name: str, case: Case, interface: str, more: Mapping[str, Any]) -> Any:
    if case.call:
        method, path = case.call.format(vhost=site.vhost).split()
        return site.call_gateway(method, path, case.values or None)
    operation = OPERATIONS[name]
    values = {key: site.vhost if value == "{vhost}" else value for key, value in {**case.values, **more}.items()}
    if any(one.name == "vhost" for one in operation.fields):
        values["vhost"] = site.vhost
    if interface == "api":
        return site.post(f"operations/{name}", values)
    calls = OperationCalls(get_management_user_client(site.broker))
    if not operation.is_supported_by(site.rabbit.version):
        pytest.skip("This RabbitMQ version lacks the operation.")
    change = calls.prepare_change(Step(name, values))
    segments = operation.build_path_segments({**(change.record or {}), **change.values})
    body = None if operation.is_delete and "node" not in change.body else change.body
    return site.call_gateway(operation.method, "/".join(quote(part, safe="") for part in segments), body)


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("name", "case", "interface"), RUNS)
def test_change_without_consent_deletes_only_what_it_names(stocked, name, case, interface):
    more = case.prepare(stocked) or {}
    before = count_messages(stocked)
    answer = send(stocked, name, case, interface, more)

    if case.deletes:
        wait_until(
            lambda: all(count_messages(stocked).get(queue, 0) < before[queue] for queue in case.deletes),
            10,
            "the named messages are deleted",
        )
    after = count_messages(stocked)
    for queue in before.keys() - case.deletes:
        assert after.get(queue) == before[queue], queue
    if "full" not in case.deletes:
        assert stocked.read("full") == [f"old {number}" for number in range(10)]
        stocked.assert_rejected_message_arrives()
    is_refused = "To proceed" in answer.content.decode()
    assert is_refused == (case.outcome is REFUSED), answer.content
    if case.outcome is not UP_TO_RABBITMQ:
        assert (answer.status_code < 300) == (case.outcome is APPLIED), answer.content


def test_every_change_is_listed():
    assert OPERATION_CASES.keys() == OPERATIONS.keys()
    assert GATEWAY_CASES.keys() == {route.action for route in _ROUTES if route.action} - OPERATIONS.keys()
