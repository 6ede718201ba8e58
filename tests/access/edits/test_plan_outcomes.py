"""What pages say about streams, undone plans and imports, on a real broker."""

import pika
import pytest

from brokers.access.models import Plan
from brokers.access.plans.rollback import create_undo_plan
from brokers.access.records import Key, RecordKind
from dashboard.accounts.models import Role
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from tests.access.edits.conftest import BrokerSandbox, apply
from tests.access.edits.test_member_history import Member
from tests.messages.replays.dialogs import Dialog
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.gate


def test_undone_plan_says_so_and_offers_no_undo(any_place: BrokerSandbox) -> None:
    user, first, second = any_place.user("billing"), any_place.vhost("a"), any_place.vhost("b")
    plan, _ = any_place.apply({"operation": "set_permissions", "user": user, "vhost": [first, second], "read": "^a"})
    browser = signed_in(make_user("root", Role.ADMINISTRATOR))

    def assert_state(shown: Plan, label: str, *, offers_undo: bool) -> None:
        page = Dialog(browser, f"/brokers/{any_place.broker.pk}/access/plans/{shown.pk}")
        assert f" {label} Applied by" in page.text
        assert (f'/plans/{shown.pk}/undo"' in page.html) == offers_undo

    part = create_undo_plan(plan, "root", Key(RecordKind.PERMISSIONS, user, first))
    assert_state(plan, "Applied", offers_undo=True)
    apply(part)
    assert_state(plan, "Partly undone", offers_undo=True)
    rest, _ = apply(create_undo_plan(plan, "root"))
    assert_state(plan, "Undone", offers_undo=False)
    apply(create_undo_plan(rest, "root"))
    assert_state(rest, "Undone", offers_undo=False)
    assert_state(plan, "Partly undone", offers_undo=True)


def test_check_agrees_with_the_broker_about_a_stream(place: BrokerSandbox) -> None:
    ana = Member(place)
    place.real.api("PUT", f"queues/{ana.vhost}/log", {"durable": True, "arguments": {"x-queue-type": "stream"}})
    for method in ("queue_purge", "basic_get"):
        with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="540"):
            getattr(place.real.connect(ana.vhost).channel(), method)("log")

    browser, access = signed_in(ana.account), f"/brokers/{place.broker.pk}/access"
    check = f"{access}?vhost={ana.vhost}&queue=log&operation="
    for operation, verdict in (("queue.purge", "No."), ("basic.get", "No."), ("basic.consume", "Yes.")):
        assert f"{verdict} {ana.user} can" in Dialog(browser, f"{check}{operation}&user={ana.user}").text
    assert "No RabbitMQ users can purge" in Dialog(browser, f"{check}queue.purge").text
    assert "Read and purge" not in Dialog(browser, f"{access}/object?vhost={ana.vhost}&queue=log").text
    assert "get, purge" not in Dialog(browser, f"{access}/user?name={ana.user}&vhost={ana.vhost}").text


def test_import_names_the_cause_for_each_invalid_queue(place: BrokerSandbox) -> None:
    ana = Member(place)
    cases = {
        "a": ({"arguments": {"x-overflow": "sometimes"}}, "x-overflow"),
        "b": ({"arguments": {"x-queue-type": "quorum"}, "auto_delete": True}, "can't be auto-delete"),
        "c": ({"arguments": {"x-queue-type": "stream"}, "durable": False}, "must be durable"),
    }
    queues = [{"name": name, "vhost": ana.vhost, "durable": True, **fields} for name, (fields, _) in cases.items()]

    failures = ana.post("definitions/import", {"queues": queues})["result"]["failures"]

    assert [cause in failure for failure, (_, cause) in zip(failures, cases.values(), strict=True)] == [True] * 3


def test_import_into_the_whole_broker_is_not_headed_by_one_vhost(db: None) -> None:
    losses = (Loss("main", "shop", "orders", 5),)
    preview = Preview(DestructiveAction.IMPORT, (make_broker(),), request=[], title="Import", losses=losses)
    assert preview.display_vhost == ""
