"""Every way to destroy messages: more arrive between the preview and the confirmation, and none of them is lost."""

from __future__ import annotations

import importlib
from pathlib import Path

import pytest

from dashboard.accounts.models import Role
from tests.api.conftest import api_of
from tests.confirmations.race import QUEUE, Scene
from tests.support.builders import make_user
from tests.support.letters import watched
from tests.support.pages import signed_in

pytestmark = pytest.mark.django_db(transaction=True)
CASES = [
    case
    for path in sorted(Path(__file__).parent.glob("cases_*.py"))
    for case in importlib.import_module(f"tests.confirmations.{path.stem}").CASES
]


@pytest.fixture
def scene(any_broker, vhost, request):
    any_broker.api("PUT", f"queues/{vhost}/{QUEUE}", {"durable": True})
    admin = make_user("root", Role.ADMINISTRATOR)
    return Scene(
        any_broker, watched(any_broker, "shop"), vhost, signed_in(admin), api_of(admin), request.getfixturevalue
    )


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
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
    assert left - case.count(scene) == shown > 0
