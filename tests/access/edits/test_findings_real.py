"""Findings and plans agree with what a user can really do on the broker."""

import re
from contextlib import suppress

import pika
import pytest

from brokers.access.plans.edits import EditError
from brokers.access.plans.plan_storage import load_plan_preview
from brokers.access.usage.store import ActivityKey
from brokers.detection.detectors.permissions import find_permission_problems
from tests.access.edits.conftest import BrokerSandbox
from tests.access.test_typos import QUEUES, TYPOS
from tests.access.usage.conftest import observe
from tests.support.warren.detectors import build_context

pytestmark = pytest.mark.slow
OTHERS = ("mails", "orders", "orders.dlq")
OWN = r"^(invoices([._:/-].*)?|amq\.default)$"


def count_allowed(place: BrokerSandbox, user: str, vhost: str, method: str) -> int:
    """Call a channel method on each queue of the other application, and then restore the queue."""
    parameters = pika.URLParameters(place.real.amqp)
    parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, "first")
    refusals = []
    with pika.BlockingConnection(parameters) as connection:
        for queue in OTHERS:
            try:
                getattr(connection.channel(), method)(queue)
            except pika.exceptions.ChannelClosedByBroker as error:
                refusals.append(error.reply_code)
            place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
    assert set(refusals) <= {403}
    return len(OTHERS) - len(refusals)


def test_finding_clears_only_when_the_broker_refuses(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    for queue in ("invoices", *OTHERS):
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
        observe(place.broker, ActivityKey("store" if queue in OTHERS else user, vhost, "consume", "queue", queue))
    place.permit(user, vhost, ".*", ".*", ".*")
    for configure, read, deletes, reads, text in (
        (".*", "^(invoices|orders)", 3, 2, "can delete 3 queues and read or purge 2 queues of other applications"),
        ("^[a-z]+$", OWN, 2, 0, "can delete 2 queues of other applications"),
        (OWN, "(?i)^MAILS$", 0, 1, "can read or purge 1 queue of another application"),
        (OWN, OWN, 0, 0, ""),
    ):
        row = {"configure": configure, "write": OWN, "read": read}
        plan, _ = place.apply({"operation": "set_permissions", "user": user, "vhost": vhost, **row})
        allowed = [count_allowed(place, user, vhost, method) for method in ("queue_delete", "queue_purge", "basic_get")]
        assert allowed == [deletes, reads, reads]
        problems = [
            one for one in find_permission_problems(build_context(place.broker, 0)).findings if one.name == user
        ]
        assert [(text in one.detail, one.links[0][0]) for one in problems] == (
            [(True, "Suggest permissions…")] if text else []
        )
        preview = load_plan_preview(plan)
        assert bool(preview.solved) == (not text)
        remaining = [one.says for one in preview.warnings if one.code == "other_queues"]
        assert remaining == [f"Remains: {one.detail}" for one in problems]


def test_respelled_pattern_resolves_nothing(any_place: BrokerSandbox) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    for queue in ("orders", "old-orders"):
        any_place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
    any_place.permit(user, vhost, write="orders")
    plan = any_place.plan({"operation": "set_permissions", "user": user, "vhost": vhost, "write": "^.*orders"})
    preview = load_plan_preview(plan)
    assert preview.solved == ()
    assert [one.says for one in preview.warnings] == [f"Remains: {user} in {vhost}: write still matches old-orders."]


def test_repaired_typo_works_on_the_broker(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    for queue in QUEUES:
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
    parameters = pika.URLParameters(place.real.amqp)
    parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, "first")

    def list_readable(pattern: str) -> set[str]:
        place.permit(user, vhost, read=pattern)
        readable = set()
        with pika.BlockingConnection(parameters) as connection:
            for queue in QUEUES:
                with suppress(pika.exceptions.ChannelClosedByBroker):
                    connection.channel().basic_get(queue)
                    readable.add(queue)
        return readable

    for pattern, fix in TYPOS:
        meant = {queue for queue in QUEUES if re.search(fix, queue)}
        assert list_readable(pattern) != meant, pattern
        assert list_readable(fix) == meant != set(), fix


def test_plan_warns_about_typos_and_hidden_characters(any_place: BrokerSandbox) -> None:
    user, vhost = any_place.name("billing") + " ", any_place.vhost("shop")
    any_place.real.api("PUT", f"queues/{vhost}/orders", {"durable": True})
    edit = {"operation": "set_permissions", "user": user, "vhost": vhost}
    plan = any_place.plan({"operation": "add_user", "user": user}, {**edit, "read": "/^orders/"})
    assert [one.says for one in load_plan_preview(plan).warnings] == [
        f"The user name “{user}” ends with a space. Clients that leave it out won’t find the user.",
        f"{user} in {vhost}: read '/^orders/' is enclosed in slashes. Use '^orders' to allow orders.",
    ]
    with pytest.raises(EditError, match=re.escape(r"Did you mean “^.*\.dlq$”?")):
        any_place.plan({"operation": "add_user", "user": user}, {**edit, "read": "*.dlq"})
