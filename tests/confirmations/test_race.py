"""Every way to destroy messages: more arrive between the preview and the confirmation, and none of them is lost."""

from __future__ import annotations

import importlib
from pathlib import Path

import pytest

from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.models import Role
from dashboard.confirmations.preview import Destructive
from tests.api.conftest import api_of
from tests.confirmations.race import QUEUE, Scene
from tests.support.builders import make_user
from tests.support.collected import wait_until
from tests.support.letters import watched
from tests.support.pages import signed_in

pytestmark = pytest.mark.django_db(transaction=True)
CASES = [
    case
    for path in sorted(Path(__file__).parent.glob("cases_*.py"))
    for case in importlib.import_module(f"tests.confirmations.{path.stem}").CASES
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
# Only a delayed-message exchange holds messages, and the test brokers lack that plugin: see test_counts.py.
COUNTED_ELSEWHERE = {"exchange.delete"}


@pytest.fixture
def scene(any_broker, vhost, request):
    any_broker.api("PUT", f"queues/{vhost}/{QUEUE}", {"durable": True})
    admin = make_user("root", Role.ADMINISTRATOR)
    return Scene(
        any_broker, watched(any_broker, "shop"), vhost, signed_in(admin), api_of(admin), request.getfixturevalue
    )


@pytest.mark.parametrize(
    "case", [pytest.param(case, id=case.name, marks=[pytest.mark.slow] if case.slow else []) for case in CASES]
)
def test_no_more_is_destroyed_than_was_confirmed(scene, case):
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

    # A new preview does run, so the case is a real one.
    shown, confirm = case.preview(scene)
    confirm()
    wait_until(lambda: case.count(scene) < left, 10, "the messages are gone")
    assert left - case.count(scene) <= shown


def test_every_kind_of_confirmation_has_a_case():
    assert {case.kind for case in CASES} == set(Destructive)


def test_every_operation_has_a_case_or_is_known_to_destroy_no_messages():
    covered = {name for case in CASES for name in case.operations}
    assert covered.isdisjoint(HARMLESS_OPERATIONS)
    assert covered | HARMLESS_OPERATIONS | COUNTED_ELSEWHERE == OPERATIONS.keys()
