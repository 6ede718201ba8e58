"""Unknown fields in the operations API: ignored with a warning, unless that is unsafe."""

import pytest
from pika.exceptions import ChannelClosedByBroker

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.models import Role
from dashboard.common.confirmations.api import CONFIRMATION_FIELDS
from dashboard.operations.api.extra_fields import find_intended_field
from tests.messages.replays.conftest import shop, watched_broker
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user

__all__ = ["shop", "watched_broker"]
HARMLESS = (
    "app",
    "comment",
    "note",
    "owner",
    "team",
    "ticket",
    "request_id",
    "id",
    "labels",
    "namespace",
    "created_by",
    "",
)


def test_typos_are_recognized_in_every_operation_and_ordinary_fields_are_not():
    for operation in OPERATIONS.values():
        known = {field.name for field in operation.fields} | CONFIRMATION_FIELDS
        sent = {field.name for field in operation.fields if field.is_required}
        assert [name for name in HARMLESS if find_intended_field(name, known, sent)] == [], operation.name
        for name in known - sent:
            typos = (
                name[:-1],
                f"{name}s",
                name.title().replace("_", "-"),
                name[1] + name[0] + name[2:],
                f"z{name[1:]}",
            )
            assert {find_intended_field(typo, known, sent) for typo in typos} == {name}


def test_other_names_for_the_routing_key_are_recognized():
    assert {find_intended_field(name, ["routing_key"], []) for name in ("key", "binding_key")} == {"routing_key"}


@pytest.fixture
def operate(db, watched_broker, vhost):
    api = make_api_client(make_user("root", Role.ADMINISTRATOR))
    url = f"/brokers/{watched_broker.pk}/operations"
    return lambda operation, **body: api.call("POST", f"{url}/{operation}", {"vhost": vhost, **body})


def test_extra_field_is_ignored_with_a_warning(operate, shop):
    response = operate("queue.declare", name="new", comment="OPS-1")
    assert (response.status_code, response.json()["warnings"]) == (200, ["Unknown field `comment` was ignored."])
    assert shop.bodies("new") == []
    policy = operate("policy.set", name="p", pattern="^none$", definition={"max-length": 1}, comment="OPS-1").json()
    assert len(policy["warnings"]) == 1
    assert operate("undo", entry=policy["entry"]).json()["warnings"] == ["Unknown field `vhost` was ignored."]
    assert operate("queue.declare", name="plain").json()["warnings"] == []


def test_delete_ignores_annotations_and_disabled_conditions(operate, shop):
    response = operate("queue.delete", name="work", comment="OPS-1", requestId=7, if_empty=False)
    assert (response.status_code, len(response.json()["warnings"])) == (200, 3)
    with pytest.raises(ChannelClosedByBroker, match="NOT_FOUND"):
        shop.connection.channel().queue_declare("work", passive=True)


def test_unsafe_extra_fields_are_rejected(operate, shop):
    for operation, name, field, reason in (
        ("queue.declare", "new", "args", "`arguments`?"),
        ("exchange.delete", "orders", "dryRun", "`dry_run`?"),
        ("exchange.delete", "orders", "if-unused", "not supported"),
        ("queue.delete", "work", "simulate", "can delete messages"),
        ("queue.purge", "work", "limit", "can delete messages"),
    ):
        response = operate(operation, name=name, **{field: True})
        assert (response.status_code, reason in response.json()["errors"][field]) == (422, True)
    shop.dead_letter([b"still routed"])
    assert shop.bodies("dead") == [b"still routed"]


@pytest.mark.slow
def test_policy_that_would_drop_messages_rejects_extra_fields(operate, shop):
    shop.dead_letter([b"a", b"b"])
    response = operate("policy.set", name="p", pattern="^dead$", definition={"max-length": 1}, simulate=True)
    assert (response.status_code, shop.bodies("dead")) == (422, [b"a", b"b"])


def test_new_name_with_a_trailing_space_is_kept_with_a_warning(operate, shop):
    assert operate("queue.declare", name="new ").json()["warnings"] == [
        "The queue name “new ” ends with a space. Clients that leave it out won’t find the queue."
    ]
    assert shop.bodies("new ") == []
    assert "U+200B" in operate("exchange.declare", name="e\u200bu").json()["warnings"][0]
