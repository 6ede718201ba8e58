"""Tests for releasing taps, leaving out risky routes, and disabling taps."""

from __future__ import annotations

import pytest

from brokers.messages.tap import release
from brokers.messages.tap.source import TapSource, TapTarget
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.accounts.rights import Role
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.operations.actions import operations
from dashboard.operations.actions.batch_operations import Batch, Selection, run_bulk_operation
from dashboard.operations.actions.undo import undo_audit_entry
from tests.messages.tap.support import (
    drain,
    list_tap_bindings,
    publish,
    publish_numbers,
    read_safety_copies,
    set_policy,
    wait_for_publishes,
    watch,
)
from tests.support.builders import make_user
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def change_binding(here, vhost, operation):
    values = {"vhost": vhost, "source": "orders", "destination": "work", "routing_key": "order.*"}
    return operations.run(get_command_line_actor(), here, OPERATIONS[operation], values, NO_CONSENT)


@pytest.mark.parametrize("is_undo", [False, True])
def test_warrens_unbind_takes_no_message_and_the_tap_resumes(broker, here, vhost, channel, is_undo):
    channel.queue_bind("work", "orders", "refund.*")
    channel.queue_unbind("work", "orders", "order.*")
    added = change_binding(here, vhost, "binding.add")
    with watch(here, vhost) as session, publish_numbers(broker, vhost) as outcomes:
        wait_for_publishes(outcomes)
        if is_undo:
            undo_audit_entry(get_command_line_actor(), here, added.entry_id, NO_CONSENT)
        else:
            change_binding(here, vhost, "binding.delete")
        wait_until(lambda: list_tap_bindings(broker, vhost) == [("orders", "refund.*")], 20, "the tap resumes")
    assert drain(channel, "work") == [body for body, outcome in outcomes.items() if outcome == "confirmed"]
    assert (read_safety_copies(), session.error) == ([], None)
    assert "was being deleted" in session.tap.plan.blind_spots[-1]


def test_tap_stops_if_a_release_is_never_withdrawn(broker, here, vhost, channel, monkeypatch):
    monkeypatch.setattr(release, "_LONGEST_RELEASE_S", 1)
    with watch(here, vhost) as session, release.release_taps(here, vhost, "binding.delete"):
        assert session.ended.wait(scale_timeout(20))
    assert "paused for too long" in session.end_reason
    assert list_tap_bindings(broker, vhost) == []


def test_bulk_delete_releases_every_tap(here, vhost, channel, monkeypatch):
    monkeypatch.setattr("brokers.messages.tap.source._SHORTEST_INTERVAL_S", 60)
    selection = Selection(
        OPERATIONS["queue.delete"], [Batch(here, [{"vhost": vhost, "name": "work"}])], ["1"], "Delete"
    )
    with watch(here, vhost), watch(here, vhost, "orders", "exchange"):
        run_bulk_operation(get_command_line_actor(), selection, NO_CONSENT)
        assert publish(channel, "orders", "order.new") == "returned"


def test_unresponsive_tap_is_removed_or_nothing_changes(here, vhost, channel, monkeypatch):
    monkeypatch.setattr("brokers.messages.tap.source._SHORTEST_INTERVAL_S", 60)
    monkeypatch.setattr(release.ReleaseResponder, "poll", lambda _: None)
    monkeypatch.setattr(release, "_RESPONSE_S", 0.1)
    with watch(here, vhost):
        with monkeypatch.context() as patch:
            patch.setattr(release, "remove_exchange", lambda *_: False)
            with pytest.raises(ActionRefusedError, match="Nothing was changed"):
                change_binding(here, vhost, "binding.delete")
        change_binding(here, vhost, "binding.delete")
        assert publish(channel, "orders", "order.new") == "returned"


def test_risky_routes_are_left_out_only_on_request(broker, here, vhost, channel):
    def list_keys(kind, name, **options):
        return {copy.key for copy in TapSource(here, TapTarget(vhost, kind, name, **options)).selection.copies}

    set_policy(broker, vhost, {"alternate-exchange": "amq.fanout"}, pattern="^by-policy$")
    for name, arguments in {"by-policy": {}, "by-argument": {"alternate-exchange": "amq.fanout"}}.items():
        channel.exchange_declare(name, arguments=arguments)
        channel.queue_bind("work", name, name)
    for name in ("exclusive", "auto_delete"):
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "classic"}, **{name: True})
        channel.queue_bind(name, "orders", name)
        channel.queue_bind(name, "orders", "order.*")
        assert list_keys("queue", name, skip_risky_routes=True) == set()
    for target in (("queue", "work"), ("exchange", "orders")):
        assert list_keys(*target, skip_risky_routes=True) == {"order.*"}
        assert len(list_keys(*target)) == 3


def test_administrator_can_disable_taps(broker, here, vhost, channel):
    url = f"/api/v1/brokers/{here.pk}"
    admin = signed_in(make_user("root", Role.ADMINISTRATOR))
    with watch(here, vhost) as session:
        for client, status in ((signed_in(make_user("olga", Role.OPERATOR)), 403), (admin, 200)):
            assert client.patch(url, {"taps_disabled": True}, content_type="application/json").status_code == status
        assert session.ended.wait(scale_timeout(20))
    assert "disabled live taps" in session.end_reason
    assert not list_tap_bindings(broker, vhost)
    refused = admin.post(f"{url}/tap", {"vhost": vhost, "name": "work"}, content_type="application/json")
    assert refused.status_code == 422
    assert "disabled live taps" in admin.get(f"/brokers/{here.pk}/queue/live?vhost={vhost}&name=work").text
