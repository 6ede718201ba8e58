"""Tests that no destructive action deletes messages that arrive between the preview and the confirmation."""

import importlib
from pathlib import Path

import pytest

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.models import Role
from dashboard.common.confirmations.preview import DestructiveAction
from tests.common.confirmations.race import QUEUE, Scene
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
CASES = [
    case
    for path in sorted(Path(__file__).parent.glob("cases_*.py"))
    for case in importlib.import_module(f"tests.common.confirmations.{path.stem}").CASES
]

# A new operation fails a test below until it has a case or is listed here.
HARMLESS_OPERATIONS = {
    *("queue.declare", "exchange.declare", "binding.add", "binding.delete", "super_stream.declare"),
    *("federation_upstream.set", "federation_upstream.delete", "federation_link.restart"),
    *("global_parameter.set", "global_parameter.delete", "feature_flag.enable"),
    *("vhost.set", "vhost.protect", "vhost.unprotect", "vhost.start"),
    *("user.set", "permission.set", "permission.delete", "topic_permission.set", "topic_permission.delete"),
    *("replica.add", "replica.delete", "node.grow", "node.shrink", "leader.rebalance"),
}
# Only a delayed-message exchange holds messages, and the test brokers lack that plugin: see test_preview_counts.py.
COUNTED_ELSEWHERE = {"exchange.delete"}


@pytest.fixture
def scene(any_broker, vhost, request):
    any_broker.api("PUT", f"queues/{vhost}/{QUEUE}", {"durable": True})
    admin = make_user("root", Role.ADMINISTRATOR)
    return Scene(
        any_broker,
        register_test_broker(any_broker, "shop"),
        vhost,
        signed_in(admin),
        make_api_client(admin),
        request.getfixturevalue,
    )


@pytest.mark.parametrize(
    "case", [pytest.param(case, id=case.name, marks=[pytest.mark.slow] if case.slow else []) for case in CASES]
)
def test_action_deletes_no_more_messages_than_confirmed(scene, case):
    case.prepare(scene)
    case.add(scene, 12)
    shown, confirm = case.preview(scene)
    assert 0 < shown <= 12
    case.add(scene, 30)
    confirm()
    left = case.count(scene)
    assert 42 - left <= shown

    # The confirmation is used up, whether or not it ran.
    confirm()
    assert case.count(scene) == left

    # A fresh preview does delete messages, which shows that the case is valid.
    shown, confirm = case.preview(scene)
    confirm()
    wait_until(lambda: case.count(scene) < left, 10, "the messages are gone")
    assert left - case.count(scene) <= shown


def test_every_kind_of_confirmation_has_a_test_case():
    assert {case.kind for case in CASES} == set(DestructiveAction)


def test_every_destructive_operation_has_a_test_case():
    covered = {name for case in CASES for name in case.operations}
    assert covered.isdisjoint(HARMLESS_OPERATIONS)
    assert covered | HARMLESS_OPERATIONS | COUNTED_ELSEWHERE == OPERATIONS.keys()
