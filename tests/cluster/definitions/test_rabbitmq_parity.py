"""Tests that Warren's import and export match RabbitMQ's own, on every supported version."""

from typing import Any

import pytest

from brokers.topology import definition_backups
from dashboard.accounts.audit import get_command_line_actor
from dashboard.cluster.actions import definitions, definitions_import
from dashboard.common.confirmations.contract import NO_CONSENT, Consent
from dashboard.operations.actions import undo
from tests.cluster.definitions.conftest import (
    PASSWORD,
    Namespace,
    can_sign_in,
    post,
    queue_names,
    submit,
    upload,
    whole_broker_file,
    with_queues,
)
from tests.support.messages.dead_letters import register_test_broker

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def broker_state(names: Namespace) -> dict[str, Any]:
    """Return RabbitMQ's own export, the settings that it omits, and whether each user can sign in."""
    rabbit = names.rabbit
    state = names.own(rabbit.api("GET", "definitions"))
    for user in state["users"]:
        user["signs_in"] = can_sign_in(rabbit, user["name"])
        if user["name"].endswith("-app"):
            del user["password_hash"]  # RabbitMQ hashed it with a random salt
    for queue in state["queues"] if rabbit.release < (3, 12) else ():
        # Warren's export names the type if the vhost's default differs, which later versions do by themselves.
        queue["arguments"].setdefault("x-queue-type", "classic")
    for path in ("exchanges?columns=vhost,name,type,internal", "vhosts?columns=name,metadata"):
        state[path] = rabbit.api("GET", f"{path}&disable_stats=true")
    return names.own(state)


def test_full_import_matches_rabbitmqs_own_import(broker, namespace, api):
    shop, file = register_test_broker(broker), whole_broker_file(broker, namespace.prefix)
    broker.api("POST", "definitions", file)
    expected = broker_state(namespace)
    assert sorted(user["signs_in"] for user in expected["users"]) == [False, True, True, True]
    assert namespace.own(post(api, shop, "diff", file)["differences"]) == []
    exported = namespace.own(api.get(f"/brokers/{shop.pk}/definitions"))

    # Importing Warren's own export must produce the same state.
    for document in (file, exported):
        namespace.clear()
        response = post(api, shop, "import", document)
        assert (response["result"]["state"], response["result"]["failures"]) == ("done", [])
        assert broker_state(namespace) == expected
        again = post(api, shop, "diff", document)
        assert namespace.own(again["differences"]) == []
        assert not any(entry["problem"] for entry in again["left_out"])


@pytest.mark.slow
def test_imported_changes_can_be_undone(broker, namespace, api):
    shop, prefix = register_test_broker(broker), namespace.prefix
    file = whole_broker_file(broker, prefix)
    broker.api("POST", "definitions", file)
    before = broker_state(namespace)
    file["users"][0]["tags"] = "monitoring"
    file["users"][1] = {"name": f"{prefix}-old", "password": "another", "tags": "management"}
    file["users"].append({"name": f"{prefix}-new", "password": PASSWORD, "tags": "management"})
    file["vhosts"][0]["description"] = "Changed"
    file["permissions"][0]["configure"] = ".*"
    file["topic_permissions"][0]["write"] = "^b"
    file["global_parameters"] = [{"name": f"{prefix}-{name}", "value": [1]} for name in ("mapping", "new")]
    file["parameters"][0]["value"]["priority"] = 2
    file["parameters"][1]["value"] = {"max-connections": 3}
    file["policies"][0]["pattern"] = "^mails"

    result = post(api, shop, "import", file)["result"]
    assert result["message"] == "11 of 11 changes applied."
    assert can_sign_in(broker, f"{prefix}-app")
    assert can_sign_in(broker, f"{prefix}-new")
    assert can_sign_in(broker, f"{prefix}-old", "another")

    response = api.call("POST", f"/brokers/{shop.pk}/operations/undo", {"entry": result["entry"]})
    assert response.status_code == 200, response.content
    after = broker_state(namespace)
    assert can_sign_in(broker, f"{prefix}-app")
    # The undo sets the default queue type, which 3.10 doesn't store until then.
    for state in (before, after):
        for row in state["vhosts?columns=name,metadata"]:
            row["metadata"] = {"default_queue_type": "classic", **row["metadata"]}
    assert namespace.own(after) == namespace.own(before)


@pytest.mark.slow
def test_undo_restores_deleted_objects_of_every_kind(broker, namespace):
    shop, actor = register_test_broker(broker), get_command_line_actor()
    broker.api("POST", "definitions", whole_broker_file(broker, namespace.prefix))
    before = broker_state(namespace)
    comparison = definitions.compare_file_with_live_definitions(actor, shop, "", {"users": []})
    # Permissions aren't selected: RabbitMQ deletes them with their user.
    selected = [
        row
        for row in comparison.differences
        if row.can_apply and namespace.own([row.object_definition]) and "permission" not in row.section.kind
    ]
    result = definitions_import.start_import(actor, shop, "", selected, Consent(expected_messages=0))
    assert (result.applied, result.failures) == (len(selected), [])
    emptied = broker_state(namespace)
    assert not any(emptied[name] for name in ("users", "queues", "bindings", "policies", "parameters"))
    undo.undo_audit_entry(actor, shop, result.entry_id, NO_CONSENT)
    assert broker_state(namespace) == before


def test_import_continues_after_a_rejected_record(broker, namespace, api):
    shop, vhost = register_test_broker(broker), broker.make_vhost(namespace.prefix)
    broker.api("PUT", f"queues/{vhost}/a", {"durable": True})
    file = with_queues("a", "b", "c", "d", "e")
    file["queues"][1]["arguments"] = {"x-max-length": -1}
    file["bindings"] = [{"source": "amq.topic", "destination": name} for name in "ab"]
    file["policies"] = [
        {"name": "ha", "pattern": "^x", "definition": {"ha-mode": "all"}},
        {"name": "typo", "pattern": "^x", "definition": {"max-lenght": 1}},
        {"name": "negative", "pattern": ".*", "definition": {"max-length": -1}},
        {"name": "glob", "pattern": "*", "definition": {"max-length": 1}},
        {"name": "ttl", "pattern": "^x", "definition": {"message-ttl": 1}},
    ]
    response = post(api, shop, "import", file, vhost=vhost)
    mirrors = broker.release < (4, 0)
    assert [entry["what"] for entry in response["diff"]["left_out"]] == ([] if mirrors else ["policy ha"])
    result = response["result"]
    assert result["state"] == "incomplete"
    # RabbitMQ 3.10 skips the binding and reports success.
    assert [text.partition(":")[0] for text in result["failures"]] == [
        "policy typo",
        "policy negative",
        "policy glob",
        "queue b",
        "binding amq.topic → b",
    ]
    assert "x-max-length" in result["failures"][3]
    assert queue_names(broker, vhost) == ["a", "c", "d", "e"]
    assert len(broker.api("GET", f"policies/{vhost}")) == 1 + mirrors


def test_export_of_one_vhost_can_be_imported_into_another(broker, namespace, api, admin):
    shop, file = register_test_broker(broker), whole_broker_file(broker, namespace.prefix)
    broker.api("POST", "definitions", file)
    source, target = file["vhosts"][0]["name"], broker.make_vhost(namespace.prefix)
    with broker.connect(source) as connection:
        channel = connection.channel()
        channel.queue_declare("exclusive", exclusive=True)
        channel.queue_bind("exclusive", "events")
        exported = admin.get(f"/brokers/{shop.pk}/definitions/export", {"vhost": source}).json()
    assert [row["name"] for row in exported["exchanges"]] == ["events", "hidden"]
    page = submit(admin, shop, vhost=target, file=upload(exported))
    assert "guest:guest" not in page.text
    assert "failed" not in page.press("Import").text
    restored = api.get(f"/brokers/{shop.pk}/definitions?vhost={target}")
    for section in ("exchanges", "queues", "bindings", "policies", "parameters"):
        assert restored[section] == exported[section]


@pytest.mark.slow
def test_a_nightly_backup_restores_an_empty_broker(own_broker, admin, api):
    rabbit = own_broker.start()
    shop, names = register_test_broker(rabbit), Namespace(rabbit)
    rabbit.api("POST", "definitions", whole_broker_file(rabbit, names.prefix))
    expected = broker_state(names)
    assert definition_backups.run_nightly_backup(shop.pk)
    backup = shop.definitions_copies.get()
    assert names.prefix.encode() not in bytes(backup.sealed)
    names.clear()

    page = submit(admin, shop, vhost="", source=f"copy:{backup.pk}").press("Import")
    assert "RabbitMQ has no tag custom" in page.text
    page = page.press(page.text.partition("?")[0])
    assert "changes applied." in page.text
    assert broker_state(names) == expected
    downloaded = admin.get(f"/brokers/{shop.pk}/definitions/export", {"backup": backup.pk}).json()
    assert post(api, shop, "diff", downloaded)["drift"] is False
    # From 4.2.9 and 4.3.3 on, RabbitMQ's own export omits internal exchanges.
    exported = rabbit.api("GET", "definitions")
    omitted = {"hidden"} - {row["name"] for row in exported["exchanges"]}
    diff = post(api, shop, "diff", exported)
    assert [(row["status"], row["name"]) for row in diff["differences"]] == [("extra", name) for name in omitted]
    assert diff["drift"] is bool(omitted)
