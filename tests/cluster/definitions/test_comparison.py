"""Tests for the semantic comparison of definitions and the list of skipped records."""

import json
from typing import Any

import pytest

from brokers.rabbitmq.definitions.comparison import Comparison, Status, Target, compare_definitions
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError, validate_document
from brokers.rabbitmq.definitions.import_plan import plan_import
from dashboard.cluster.queries.definitions.report import has_drift, iter_report_lines
from dashboard.cluster.queries.definitions.rows import get_selected_differences, group_rows_by_status
from tests.cluster.definitions.conftest import PASSWORD, hash_password, with_queues
from tests.support.cases import all_cases

VHOSTS = [{"name": "/"}, {"name": "q", "metadata": {"default_queue_type": "quorum"}}]
QUEUE = {"vhost": "/", "name": "a"}
EXCHANGE = {**QUEUE, "type": "topic"}
POLICY = {**QUEUE, "pattern": ".*", "definition": {"expires": 5}}
BINDING = {"vhost": "/", "source": "amq.topic", "destination": "amq.direct", "destination_type": "exchange"}
SHOVEL = {**QUEUE, "component": "shovel"}
USER = {
    "name": "app",
    "tags": ["a", "b"],
    "password_hash": hash_password(PASSWORD),
    "hashing_algorithm": "rabbit_password_hashing_sha256",
}
PLAIN = {"name": "app", "tags": "b, a", "password": PASSWORD}


def build_typed_queue(kind: str, **more: Any) -> dict[str, Any]:
    return {**QUEUE, "arguments": {"x-queue-type": kind}, **more}


def compare_with_broker(file: dict[str, Any], **current: Any) -> Comparison:
    broker = {"rabbit_version": "4.3.6", "vhosts": VHOSTS, **current}
    return compare_definitions(file, Target(broker, None, own_users=frozenset({"warren"})))


def changes(section: str, in_file: dict[str, Any], on_broker: dict[str, Any]) -> list[tuple[str, str, str]]:
    comparison = compare_with_broker({section: [in_file]}, **{section: [on_broker]})
    assert not comparison.filter_by_status(Status.NEW)
    assert not comparison.unimportable_entries
    return [(change.setting, change.old, change.new) for row in comparison.differences for change in row.changes]


@all_cases(
    "section, in_file, on_broker",
    [
        ("queues", QUEUE, build_typed_queue("classic", type="classic", durable=True, auto_delete=False)),
        ("queues", build_typed_queue("classic"), {**QUEUE, "arguments": []}),
        ("queues", {**QUEUE, "durable": "true"}, build_typed_queue("rabbit_classic_queue")),
        ("queues", {**QUEUE, "vhost": "q"}, build_typed_queue("quorum", vhost="q")),
        (
            "queues",
            {**QUEUE, "vhost": "q", "auto_delete": True},
            build_typed_queue("classic", vhost="q", auto_delete=True),
        ),
        ("exchanges", EXCHANGE, {**EXCHANGE, "auto_delete": "undefined", "internal": False}),
        ("bindings", {**BINDING, "arguments": []}, {**BINDING, "routing_key": "", "arguments": {}}),
        ("policies", POLICY, {**POLICY, "priority": 0, "apply-to": "all"}),
        ("parameters", {**SHOVEL, "value": {"args": {}}}, {**SHOVEL, "value": {"args": []}}),
        ("global_parameters", {"name": "a", "value": {}}, {"name": "a", "value": []}),
        ("users", PLAIN, USER),
        ("users", {**USER, "hashing_algorithm": None}, USER),
        ("users", {**USER, "limits": {"max-channels": 1}}, {**USER, "limits": {"max-channels": 1}}),
        ("users", {"name": "app", "tags": "a,b"}, {**USER, "password_hash": hash_password("")}),
        ("vhosts", {"name": "v", "tags": "b,a"}, {"name": "v", "metadata": {"tags": ["a", "b"], "description": ""}}),
        (
            "vhosts",
            {"name": "v", "description": "a", "metadata": {"description": "b"}},
            {"name": "v", "description": "b"},
        ),
        ("vhosts", {"name": "v"}, {"name": "v", "metadata": {"default_queue_type": "classic"}}),
        ("vhosts", {"name": "v", "metadata": {"default_queue_type": "classic"}}, {"name": "v"}),
    ],
)
def test_equivalent_definitions_compare_equal(section, in_file, on_broker):
    assert changes(section, in_file, on_broker) == []


@all_cases(
    "section, in_file, on_broker, expected",
    [
        ("queues", QUEUE, build_typed_queue("quorum"), ("x-queue-type", "quorum", "classic")),
        (
            "queues",
            {**QUEUE, "vhost": "q"},
            build_typed_queue("classic", vhost="q"),
            ("x-queue-type", "classic", "quorum"),
        ),
        ("queues", {**QUEUE, "arguments": {"n": "1"}}, {**QUEUE, "arguments": {"n": 1}}, ("n", "1", '"1"')),
        ("queues", {**QUEUE, "arguments": {"n": True}}, {**QUEUE, "arguments": {"n": 1}}, ("n", "1", "true")),
        ("queues", {**QUEUE, "arguments": {"durable": True}}, QUEUE, ("arguments.durable", "none", "true")),
        ("exchanges", {**EXCHANGE, "internal": True}, EXCHANGE, ("internal", "false", "true")),
        ("policies", {**POLICY, "definition": {"expires": 9}}, POLICY, ("expires", "5", "9")),
        ("users", {**PLAIN, "password": "other"}, USER, ("password", "set", "changed")),
        ("users", {"name": "app", "tags": "a,b", "password_hash": ""}, USER, ("password", "set", "none")),
        ("users", {**USER, "limits": {"max-channels": 0}}, USER, ("max-channels", "none", "0")),
        ("vhosts", {"name": "q"}, VHOSTS[1], ("default_queue_type", "quorum", "classic")),
    ],
)
def test_real_differences_are_found(section, in_file, on_broker, expected):
    assert changes(section, in_file, on_broker) == [expected]


@all_cases(
    "file, expected, is_problem",
    [
        ({"queues": [{**QUEUE, "name": "amq.gen-1"}]}, "This name is reserved", False),
        ({"exchanges": [{**EXCHANGE, "name": ""}]}, "This name is reserved", False),
        ({"bindings": [{**BINDING, "source": ""}]}, "default exchange", False),
        ({"bindings": [{**BINDING, "destination": "amq.gen-1", "destination_type": "queue"}]}, "server-named", False),
        ({"users": [{**PLAIN, "name": "warren"}]}, "Warren signs in as this user", False),
        ({"global_parameters": [{"name": "internal_cluster_id", "value": "x"}]}, "internal", False),
        ({"queues": [], "qeues": []}, "top-level key “qeues”", False),
        ({"queues": [{**QUEUE, "type": "quorum"}]}, "Set the argument x-queue-type", False),
        ({"queues": [{**QUEUE, "argumnets": {"a": 1}}]}, "“argumnets” in 1 queue", False),
        ({"queues": [QUEUE, {**QUEUE, "durable": False}]}, "The first definition is used", False),
        ({"vhosts": [{"name": "v", "limits": {"max-queues": 1}}]}, "vhost-limits parameter", False),
        ({"queues": ["a"]}, "item 1 of “queues”", True),
        ({"queues": [{**QUEUE, "name": 7}]}, "“name” must be a string", True),
        ({"queues": [QUEUE, {"name": "b"}, {**QUEUE, "vhost": "q"}]}, "“vhost” is missing", True),
        ({"queues": [{**QUEUE, "vhost": "gone"}]}, "Requires vhost “gone”", True),
        ({"bindings": [{**BINDING, "destination": "gone"}]}, "Requires exchange “gone”", True),
        ({"policies": [{**POLICY, "definition": {"ha-mode": "all"}}]}, "4.3.6 rejects ha-mode", True),
        ({"users": [{**USER, "password": "x"}]}, "but not both", True),
        ({"users": [{**USER, "password_hash": "not a hash!"}]}, "not Base64", True),
        ({"users": [{"name": "app"}]}, "“tags” is missing", True),
        ({"parameters": [{**QUEUE, "component": "operator_policy", "value": []}]}, "“pattern” is missing", True),
    ],
)
def test_every_skipped_record_is_listed(file, expected, is_problem):
    (entry,) = compare_with_broker(file).left_out
    assert expected in f"{entry.what} {entry.reason}"
    assert entry.problem is is_problem


def test_invalid_record_is_not_treated_as_a_deletion():
    comparison = compare_with_broker({"vhosts": VHOSTS, "queues": [{**QUEUE, "durable": 1}]}, queues=[QUEUE])
    assert comparison.differences == []
    assert has_drift(comparison, ignore_extra=True)


def test_arbitrary_json_values_are_compared_or_skipped():
    records = {
        "users": {**USER, "limits": {}, "permissions": {}, "administrator": True},
        "vhosts": {"name": "v", "metadata": {}, "tags": [], "description": "", "tracing": False, "limits": {}},
        "queues": {**build_typed_queue("classic"), "type": "classic"},
        "bindings": {**BINDING, "arguments": {}, "routing_key": ""},
        "policies": {**POLICY, "priority": 1},
        "parameters": {**SHOVEL, "component": "operator_policy", "value": POLICY},
    }
    for section, record in records.items():
        for key in record:
            for value in (
                None,
                0,
                True,
                "",
                "x",
                "undefined",
                [],
                [[]],
                {"tags": 1, "x-queue-type": [], "priority": ""},
            ):
                file = {section: [{**record, key: value}]}
                for vhost in (None, "/"):
                    try:
                        comparison = compare_definitions(file, Target({"vhosts": VHOSTS, section: [record]}, vhost))
                    except VhostChoiceError:
                        continue
                    assert comparison.unchanged_count or comparison.differences or comparison.left_out, file
                    assert len(plan_import([row for row in comparison.differences if row.can_apply])) <= 3


def test_file_for_another_vhost_requires_choosing_a_vhost():
    file = {"queues": [QUEUE, {**QUEUE, "vhost": "other"}], "users": [USER]}
    with pytest.raises(VhostChoiceError) as error:
        compare_definitions(file, Target({}, "shop"))
    assert error.value.choices == ("/", "other")
    comparison = compare_definitions(file, Target({}, "shop"), "/")
    assert [row.record["vhost"] for row in comparison.differences] == ["shop"]
    assert [entry.what for entry in comparison.left_out] == ["1 user", "1 queue in vhost “other”"]
    with pytest.raises(VhostChoiceError, match="Choose the target vhost"):
        compare_with_broker(with_queues("a"))
    # RabbitMQ 3.10 exports one vhost like this.
    assert len(compare_definitions({**with_queues("a"), "policies": [POLICY]}, Target({}, "shop")).differences) == 2


@all_cases("document", [[], {}, {"name": "package"}, {"queues": {"a": 1}}])
def test_unrelated_json_is_rejected(document):
    with pytest.raises(DefinitionsError):
        validate_document(document)


def test_diff_hides_both_old_and_new_secrets():
    def value(secret: str) -> dict[str, Any]:
        uri = f"amqps://app:{secret}@host/v"
        return {"src-uri": uri, "dest-uri": [uri, f"amqps://host?password={secret}"], "auth": {"token": secret}}

    file = {"parameters": [{**SHOVEL, "name": name, "value": value("new-s3cret")} for name in "ab"], "users": [PLAIN]}
    text = "\n".join(
        iter_report_lines(compare_with_broker(file, parameters=[{**SHOVEL, "value": value("old-s3cret")}]))
    )
    assert "s3cret" not in text
    assert PASSWORD not in text
    assert text.count("hidden part differs") == 3


@pytest.mark.slow
def test_large_diff_uses_a_limited_number_of_form_fields():
    file = {"vhosts": VHOSTS, "exchanges": [EXCHANGE], **with_queues(*map(str, range(10_000)), vhost="/")}
    comparison = compare_with_broker(file)
    fields = [row.checkbox_name for row in group_rows_by_status(comparison)[Status.NEW]]
    assert len(fields) < 700
    assert get_selected_differences(comparison, fields) == comparison.differences
    assert len(get_selected_differences(comparison, fields[1:])) == 10_000
    assert (
        get_selected_differences(compare_with_broker(json.loads(json.dumps(file)), queues=file["queues"][-1:]), fields)
        is None
    )
