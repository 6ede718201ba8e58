"""Tests that every operation works through the API, is audited, can be undone and requires its permission."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import pika
import pytest

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.models import AuditEntry, Role
from tests.brokers.polling.conftest import register
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

pytestmark = pytest.mark.django_db(transaction=True)
# The fields that are compared before and after an operation.
TOLD = ("type", "durable", "internal", "arguments", "pattern", "apply-to", "priority", "definition", "value", "state")
TOLD += ("description", "tracing", "protected_from_deletion", "read", "tags")
QUORUM = {"x-queue-type": "quorum", "x-delivery-limit": 7}


@dataclass(frozen=True)
class Case:
    """An operation's values (except the vhost), the API path that shows its effect, and its setup steps."""

    values: Mapping[str, Any]
    told_at: str
    first: tuple[tuple[str, Mapping[str, Any]], ...] = field(default=())


def queue(name: str, **arguments: Any) -> tuple[str, Mapping[str, Any]]:
    return "queue.declare", {"name": name, "arguments": arguments}


BOUND = {"source": "orders", "destination": "mails", "routing_key": "paid.#", "arguments": {"x": 1}}
EXCHANGE = "exchange.declare", {"name": "orders", "type": "topic"}
POLICY = {"name": "limits", "pattern": "^mails$", "definition": {"max-length": 5}, "apply_to": "queues", "priority": 3}
SHOVEL = {"name": "move", "source_queue": "mails", "target_queue": "others"}
UPSTREAM = {"name": "far", "uri": "amqp://127.0.0.1:9", "max_hops": 2}
PARAMETER = {
    "component": "operator_policy",
    "name": "most",
    "value": {"pattern": "x", "definition": {"max-length": 5}, "apply-to": "queues", "priority": 1},
}
GLOBAL = {"name": "warren-test", "value": "text"}
USER = {"name": "warren-mailer", "tags": "monitoring"}
PERMISSION = {"user": "warren-mailer", "read": "^mails$"}
TOPIC = {"user": "warren-mailer", "exchange": "amq.topic", "write": "^a"}
FEDERATED = {"federation-upstream-set": "all"}
TWO = queue("mails"), queue("others")
ONE_REPLICA = queue("mails", **QUORUM, **{"x-quorum-initial-group-size": 1})
MEMBERS = "queues/{vhost}/mails?disable_stats=true"
CASES = {
    "queue.declare": Case({"name": "mails", "arguments": QUORUM}, "queues/{vhost}/mails"),
    "queue.purge": Case({"name": "mails"}, "queues/{vhost}/mails", (queue("mails"),)),
    "queue.delete": Case(
        {"name": "mails"}, "queues/{vhost}/mails/bindings", (queue("mails", **QUORUM), EXCHANGE, ("binding.add", BOUND))
    ),
    "exchange.declare": Case(EXCHANGE[1], "exchanges/{vhost}/orders"),
    "exchange.delete": Case(
        {"name": "orders"},
        "exchanges/{vhost}/orders/bindings/source",
        (queue("mails"), EXCHANGE, ("binding.add", BOUND)),
    ),
    "binding.add": Case(BOUND, "bindings/{vhost}/e/orders/q/mails", (queue("mails"), EXCHANGE)),
    "binding.delete": Case(
        BOUND, "bindings/{vhost}/e/orders/q/mails", (queue("mails"), EXCHANGE, ("binding.add", BOUND))
    ),
    "policy.set": Case({**POLICY, "priority": 4}, "policies/{vhost}/limits", (("policy.set", POLICY),)),
    "policy.delete": Case({"name": "limits"}, "policies/{vhost}/limits", (("policy.set", POLICY),)),
    "operator_policy.set": Case(POLICY, "operator-policies/{vhost}/limits"),
    "operator_policy.delete": Case(
        {"name": "limits"}, "operator-policies/{vhost}/limits", (("operator_policy.set", POLICY),)
    ),
    "shovel.declare": Case(SHOVEL, "parameters/shovel/{vhost}/move", TWO),
    "shovel.delete": Case(
        {"name": "move"},
        "parameters/shovel/{vhost}/move",
        (*TWO, ("shovel.declare", SHOVEL)),
    ),
    "shovel.restart": Case({"name": "move"}, "vhosts", (*TWO, ("shovel.declare", SHOVEL))),
    "federation_link.restart": Case(
        {},
        "vhosts",
        (
            ("exchange.declare", {"name": "orders"}),
            ("federation_upstream.set", UPSTREAM),
            ("policy.set", {**POLICY, "pattern": "^orders$", "apply_to": "exchanges", "definition": FEDERATED}),
        ),
    ),
    "federation_upstream.set": Case(UPSTREAM, "parameters/federation-upstream/{vhost}/far"),
    "federation_upstream.delete": Case(
        {"name": "far"}, "parameters/federation-upstream/{vhost}/far", (("federation_upstream.set", UPSTREAM),)
    ),
    "parameter.set": Case(PARAMETER, "parameters/operator_policy/{vhost}/most"),
    "parameter.delete": Case(
        {"component": "operator_policy", "name": "most"},
        "parameters/operator_policy/{vhost}/most",
        (("parameter.set", PARAMETER),),
    ),
    "global_parameter.set": Case({"name": "warren-test", "value": ["a", {}]}, "global-parameters/warren-test"),
    "global_parameter.delete": Case(
        {"name": "warren-test"}, "global-parameters/warren-test", (("global_parameter.set", GLOBAL),)
    ),
    "vhost.set": Case({"description": "Of a test", "tracing": True}, "vhosts/{vhost}"),
    "vhost.protect": Case({}, "vhosts/{vhost}"),
    "vhost.unprotect": Case({}, "vhosts/{vhost}", (("vhost.protect", {}),)),
    "user.set": Case(USER, "users/warren-mailer"),
    "permission.set": Case(PERMISSION, "permissions/{vhost}/warren-mailer", (("user.set", USER),)),
    "permission.delete": Case(
        {"user": "warren-mailer"}, "permissions/{vhost}/warren-mailer", (("permission.set", PERMISSION),)
    ),
    "topic_permission.set": Case(TOPIC, "topic-permissions/{vhost}/warren-mailer"),
    "topic_permission.delete": Case(
        {"user": "warren-mailer", "exchange": "amq.topic"},
        "topic-permissions/{vhost}/warren-mailer",
        (("topic_permission.set", TOPIC),),
    ),
    "user.delete": Case({"name": "warren-mailer"}, "users/warren-mailer"),
    "super_stream.declare": Case({"name": "ledger", "partitions": 2}, "exchanges/{vhost}/ledger"),
    "vhost.start": Case({}, "vhosts"),
    "replica.add": Case({"name": "mails"}, MEMBERS, (ONE_REPLICA,)),
    "replica.delete": Case({"name": "mails"}, MEMBERS, (queue("mails", **QUORUM),)),
    "node.grow": Case({"queue_pattern": "^mails$"}, MEMBERS, (ONE_REPLICA,)),
    "node.shrink": Case({}, MEMBERS, (queue("mails", **QUORUM),)),
    "leader.rebalance": Case({}, "vhosts"),
    "feature_flag.enable": Case({"name": "quorum_queue"}, "feature-flags"),
    "connection.close": Case({"reason": "a test"}, "connections"),
}


# Objects that cases may leave behind.
LEFT = (
    *("queues/mails", "queues/others", "exchanges/orders", "policies/limits"),
    *("parameters/shovel/move", "parameters/federation-upstream/far"),
)
# Objects whose names RabbitMQ assigns only once they have started.
BEGUN = {"connection.close": "connections", "shovel.restart": "shovels", "federation_link.restart": "federation-links"}


def fetch_state(broker: TestBroker, address: str) -> Any:
    """Return an object's settings from the broker, without metrics, or None if it doesn't exist."""
    found = broker.api("GET", address, expect=(404,))
    if isinstance(found, list) and "topic-permissions" in address:
        return found
    if isinstance(found, list):
        return sorted((one["source"], one["routing_key"], str(one["arguments"])) for one in found if one.get("source"))
    if "disable_stats" in address:
        return sorted(found["members"])
    return found and {name: found[name] for name in TOLD if name in found}


POLICY_FIELDS = {"pattern": "^mails$", "definition.max-length": 5, "apply-to": "queues", "priority": 3}
AUDITED_VALUES = {
    "policy.set": ({"priority": 3}, {"priority": 4}),
    "policy.delete": (POLICY_FIELDS, None),
    "queue.purge": ({"ready_messages": 1}, {"ready_messages": 0}),
}


def test_every_operation_has_a_test_case() -> None:
    assert CASES.keys() == OPERATIONS.keys()


@pytest.mark.slow
def test_every_operation_is_audited_and_can_be_undone(broker: TestBroker, vhost: str) -> None:
    shop = register(broker)
    admin = make_api_client(make_user("root", Role.ADMINISTRATOR))
    viewer = make_api_client(make_user("looks", (Role.OPERATOR, shop)))
    plugins = broker.api("GET", "nodes")[0].get("enabled_plugins", ())
    for name, case in CASES.items():
        operation = OPERATIONS[name]
        if (operation.plugin and operation.plugin not in plugins) or operation.since > broker.release:
            continue
        # These run where WARREN_TEST_BROKERS names a cluster.
        if case.told_at == MEMBERS and len(broker.nodes) < 2:
            continue
        _check_operation(broker, admin, viewer, f"/brokers/{shop.pk}/operations", name, case, vhost)
        for thing in LEFT:
            kind, _, rest = thing.rpartition("/")
            broker.api("DELETE", f"{kind}/{quote(vhost, safe='')}/{rest}", expect=(404,))
        broker.api("DELETE", "global-parameters/warren-test", expect=(404,))
        if name == "vhost.unprotect":
            broker.api("DELETE", f"vhosts/{quote(vhost, safe='')}/deletion/protection")


def _check_operation(broker: TestBroker, admin: Api, viewer: Api, base: str, name: str, case: Case, vhost: str) -> None:
    operation = OPERATIONS[name]
    for first, values in case.first:
        assert admin.status(f"{base}/{first}", "POST", _in_vhost(first, values, vhost)) == 200, (name, first)
    values = _in_vhost(name, case.values, vhost)
    connection = broker.connect(vhost, name="to be closed") if name == "connection.close" else None
    if "node" in {one.name for one in operation.fields}:
        values = {**values, "node": max(node["name"] for node in broker.api("GET", "nodes"))}
    if name == "queue.purge":
        assert _ready(broker, vhost, publish=True) == 1
    if name in BEGUN:
        one = _wait_until_listed(broker, BEGUN[name], vhost)
        values = {**values, "name": one.get("id") or one["name"]}
        values |= {"node": one["node"]} if "id" in one else {}
    address = case.told_at.format(vhost=quote(vhost, safe=""))
    before = fetch_state(broker, address)
    assert viewer.status(f"{base}/{name}", "POST", values) == 403
    assert fetch_state(broker, address) == before
    answer = admin.call("POST", f"{base}/{name}", values).json()  # type: ignore[attr-defined]
    entries = AuditEntry.objects.filter(action=name).order_by("-pk")
    assert [(one.who, one.outcome) for one in entries[:2]] == [("root", "done"), ("looks", "refused")], answer
    assert entries[0].pk == answer["entry"]
    if name in AUDITED_VALUES:
        assert list(entries[0].changes.values_list("before", "after")) == [AUDITED_VALUES[name]], name
    if connection is not None:
        with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="a test"):
            connection.process_data_events(30)
    if not answer["undoable"]:
        assert operation.lasting, name
        if name == "queue.purge":
            assert _ready(broker, vhost) == 0
        if operation.kind in {"node", "user", "super_stream"}:
            assert fetch_state(broker, address) != before, name
        return
    assert fetch_state(broker, address) != before, name
    undo = {"entry": answer["entry"]}
    assert viewer.status(f"{base}/undo", "POST", undo) == 404
    assert admin.status(f"{base}/undo", "POST", undo) == 200, name
    assert fetch_state(broker, address) == before, name
    assert admin.status(f"{base}/undo", "POST", undo) == 409
    assert AuditEntry.objects.filter(action=f"{name}.undo", outcome="done").exists()


def test_api_validates_submitted_values(any_broker: TestBroker, vhost: str) -> None:
    base = f"/brokers/{register(any_broker).pk}/operations"
    admin, user = make_api_client(make_user("root", Role.ADMINISTRATOR)), f"user-{vhost}"
    deep: dict[str, Any] = {}
    for _ in range(200):
        deep = {"a": deep}
    for bad in ({"name": ""}, {"pattern": "\ud800"}, {"definition": deep}, {"apply-to": "queues"}):
        answer = admin.call("POST", f"{base}/policy.set", {"vhost": vhost, **POLICY, **bad})
        assert (answer.status_code, list(answer.json()["errors"])) == (422, list(bad))
    stored = {"password": "x", "tags": "a", "hashing_algorithm": "rabbit_password_hashing_sha512"}
    any_broker.api("PUT", f"users/{user}", stored)
    try:
        assert admin.status(f"{base}/user.set", "POST", {"name": user, "password_hash": "AAAAAAAA"}) == 200
        saved = any_broker.api("GET", f"users/{user}")
        assert (saved["hashing_algorithm"], saved["tags"]) == ("rabbit_password_hashing_sha256", ["a"])
    finally:
        any_broker.delete_user(user)


def _in_vhost(name: str, values: Mapping[str, Any], vhost: str) -> Mapping[str, Any]:
    return {"vhost": vhost, **values} if "vhost" in {one.name for one in OPERATIONS[name].fields} else values


def _ready(broker: TestBroker, vhost: str, *, publish: bool = False) -> int:
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        if publish:
            channel.basic_publish("", "mails", b"x")
        return channel.queue_declare("mails", passive=True).method.message_count


def _wait_until_listed(broker: TestBroker, what: str, vhost: str) -> dict[str, Any]:
    found: list[dict[str, Any]] = []

    def is_listed() -> bool:
        found[:] = [one for one in broker.api("GET", what) if one.get("vhost") == vhost]
        if what == "connections":
            # Those that earlier cases have closed can be listed for a while.
            found[:] = [one for one in found if one.get("user_provided_name") == "to be closed"]
        return bool(found)

    wait_until(is_listed, 60, f"the broker tells of {what}")
    return found[0]
