"""Tests for changes that someone else makes between an operation and its preview or undo."""

import io
from datetime import timedelta

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command
from django.utils import timezone

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts import undo_log
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.accounts.models import AuditEntry, AuditStep, Role
from dashboard.common.confirmations.contract import NO_CONSENT, ConfirmationRequiredError, Consent
from dashboard.operations.actions import operations
from dashboard.operations.actions.undo import undo_audit_entry
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.mark.parametrize("kind", ["classic", pytest.param("quorum", marks=pytest.mark.slow)])
def test_undo_refuses_to_delete_a_newly_published_message(broker, vhost, amqp, kind):
    shop, queue = register_test_broker(broker), {"vhost": vhost, "name": "contents"}
    declared = {**queue, "arguments": {"x-queue-type": kind}}
    done = operations.run(get_command_line_actor(), shop, OPERATIONS["queue.declare"], declared, NO_CONSENT)
    channel = amqp.channel()
    channel.confirm_delivery()
    channel.basic_publish("", "contents", b"a payment")
    assert (
        operations.preview_operation(
            get_command_line_actor(), shop, OPERATIONS["queue.delete"], queue
        ).lost_message_count
        == 1
    )
    with pytest.raises(ActionRefusedError, match="Up to 1 message will be deleted"):
        undo_audit_entry(get_command_line_actor(), shop, done.entry_id, NO_CONSENT)
    assert channel.basic_get("contents")[2] == b"a payment"


def test_undo_refuses_to_overwrite_a_later_change(broker, vhost):
    shop, policy = register_test_broker(broker), {"pattern": "^mails$", "definition": {"max-length": 5}}
    done = operations.run(
        get_command_line_actor(),
        shop,
        OPERATIONS["policy.set"],
        {"vhost": vhost, "name": "limits", **policy},
        NO_CONSENT,
    )
    broker.api("PUT", f"policies/{vhost}/limits", {**policy, "definition": {"max-length": 9}})
    with pytest.raises(ActionRefusedError, match="someone has changed limits in the meantime"):
        undo_audit_entry(get_command_line_actor(), shop, done.entry_id, NO_CONSENT)
    assert broker.api("GET", f"policies/{vhost}/limits")["definition"] == {"max-length": 9}


def test_undo_refuses_to_delete_exchange_with_new_bindings(broker, vhost):
    shop = register_test_broker(broker)
    done = operations.run(
        get_command_line_actor(), shop, OPERATIONS["exchange.declare"], {"vhost": vhost, "name": "dlx"}, NO_CONSENT
    )
    broker.api("POST", f"bindings/{vhost}/e/dlx/e/amq.fanout", {})
    with pytest.raises(ActionRefusedError, match="has new bindings"):
        undo_audit_entry(get_command_line_actor(), shop, done.entry_id, NO_CONSENT)


def test_form_reports_a_conflict_with_a_concurrent_edit(any_broker, vhost):
    path, policy = f"policies/{vhost}/limits", {"pattern": "^a", "priority": 1, "definition": {"max-length": 5}}
    any_broker.api("PUT", path, policy)
    client, base = signed_in(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{register_test_broker(any_broker).pk}"
    form = Page.open(client, f"{base}/operations/policy.set", vhost=vhost, name="limits")
    policy_page = Page.open(client, f"{base}/policy/edit", vhost=vhost, name="limits")
    any_broker.api("PUT", path, {**policy, "pattern": "^theirs"})
    assert "Someone has changed this policy since you opened it" in policy_page.press("Save", priority="3").text
    assert "Someone else changed this to ^theirs." in form.press("Save", pattern="^mine").text
    form.press("Save", priority="2")
    blank = Page.open(client, f"{base}/operations/policy.set", vhost=vhost)
    assert (
        "This name already exists."
        in blank.press("Set policy", name="limits", pattern="x", definition='{"expires": 1}').text
    )
    stored = any_broker.api("GET", path)
    assert {key: stored[key] for key in policy} == {**policy, "pattern": "^theirs", "priority": 2}


def test_undo_restores_the_original_queue_type(broker, vhost, amqp):
    shop = register_test_broker(broker)
    amqp.channel().queue_declare("mails", durable=True)
    done = operations.run(
        get_command_line_actor(), shop, OPERATIONS["queue.delete"], {"vhost": vhost, "name": "mails"}, NO_CONSENT
    )
    broker.api("PUT", f"vhosts/{vhost}", {"default_queue_type": "quorum"})
    undo_audit_entry(get_command_line_actor(), shop, done.entry_id, NO_CONSENT)
    assert broker.api("GET", f"queues/{vhost}/mails?disable_stats=true")["type"] == "classic"


def test_confirmation_says_what_undo_cannot_restore(broker, vhost, amqp):
    shop, channel = register_test_broker(broker), amqp.channel()
    generated = channel.queue_declare("", durable=True).method.queue
    channel.queue_declare("mails", durable=True)
    channel.queue_bind("mails", "amq.headers", arguments={"id": b"\xff"})

    def undo_of(name):
        return operations.preview_operation(
            get_command_line_actor(), shop, OPERATIONS["queue.delete"], {"vhost": vhost, "name": name}
        ).undo

    assert undo_of(generated) == "This can’t be undone. Only RabbitMQ can create names that start with amq."
    assert "The binding from amq.headers to mails is not restored." in undo_of("mails")


def test_undo_data_is_stored_encrypted(any_broker, vhost, settings):
    shop, name = register_test_broker(any_broker), f"uri-{vhost}"
    any_broker.api("PUT", f"global-parameters/{name}", {"value": "amqps://far?password=KEY-PASSPHRASE"})
    try:
        setter = OPERATIONS["global_parameter.set"]
        done = operations.run(
            get_command_line_actor(),
            shop,
            setter,
            {"name": name, "value": "amqps://far?password=NEW-PASSPHRASE"},
            NO_CONSENT,
        )
        assert "PASSPHRASE" not in str([*AuditEntry.objects.values(), *AuditStep.objects.values()])
        new_key = Fernet.generate_key().decode()
        settings.WARREN_SECRET_KEYS = [new_key, *settings.WARREN_SECRET_KEYS]
        call_command("rotate_keys", stdout=io.StringIO())
        settings.WARREN_SECRET_KEYS = [new_key]
        shop.refresh_from_db()
        undo_audit_entry(get_command_line_actor(), shop, done.entry_id, NO_CONSENT)
        assert any_broker.api("GET", f"global-parameters/{name}")["value"].endswith("KEY-PASSPHRASE")
    finally:
        any_broker.api("DELETE", f"global-parameters/{name}")
    AuditStep.objects.filter(entry=done.entry_id).update(created_at=timezone.now() - timedelta(days=31))
    undo_log.delete_expired()
    assert [row.entry.action for row in AuditStep.objects.all()] == ["global_parameter.set.undo"]


def test_undo_asks_before_deleting_newer_objects(any_broker, vhost):
    shop, user = register_test_broker(any_broker), f"user-{vhost}"
    queue = operations.run(
        get_command_line_actor(), shop, OPERATIONS["queue.declare"], {"vhost": vhost, "name": "mails"}, NO_CONSENT
    )
    any_broker.api("PUT", f"exchanges/{vhost}/orders", {"type": "topic", "auto_delete": True})
    any_broker.api("POST", f"bindings/{vhost}/e/orders/q/mails", {})
    created = operations.run(get_command_line_actor(), shop, OPERATIONS["user.set"], {"name": user}, NO_CONSENT)
    try:
        any_broker.api("PUT", f"permissions/{vhost}/{user}", {"configure": "", "write": "", "read": ""})
        notes = []
        for done in (queue, created):
            with pytest.raises(ConfirmationRequiredError) as asked:
                undo_audit_entry(get_command_line_actor(), shop, done.entry_id, Consent(typed=""))
            notes += asked.value.preview.notes[1:]
    finally:
        any_broker.delete_user(user)
    assert notes == [
        "This also deletes 1 binding: orders → mails.",
        "RabbitMQ will also delete 1 auto-delete exchange with no bindings left: orders.",
        f"This also deletes the permissions of {user} in {vhost}.",
    ]
