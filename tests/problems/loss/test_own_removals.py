"""A purge or deletion that was confirmed in Warren is no loss. The operations are real, and the polls are scripted."""

import re

import pytest

from brokers.access.plans.edits import parse_edits
from brokers.access.plans.plan_storage import create_access_plan
from brokers.detection.detectors import disappearances
from dashboard.accounts.models import Role
from tests.problems.loss.support import ScriptedBroker
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.fixture
def shop(broker, vhost, clock) -> ScriptedBroker:
    shop = ScriptedBroker(clock, disappearances.DETECTOR, step_s=30)
    shop.row.delete()
    shop.row = register_test_broker(broker)
    shop.vhost = vhost
    for name in ("purge", "delete", "outside"):
        broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True})
        shop.declare(name, 500)
    # The audit log has the real time.
    clock.freeze(clock.now_ms - 60_000)
    shop.run(2)
    return shop


def test_only_the_removal_outside_warren_is_reported(shop: ScriptedBroker, vhost) -> None:
    api = make_api_client(make_user("root", Role.ADMINISTRATOR))
    for name in ("purge", "delete"):
        url = f"/brokers/{shop.row.pk}/operations/queue.{name}"
        assert api.status(url, "POST", {"vhost": vhost, "name": name}) == 200
    shop.queues["purge"].figures["ready"] = 0
    shop.delete("delete")
    shop.delete("outside")
    assert [one.name for one in shop.run(3).findings] == ["outside"]


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_queue_deletion_on_a_page_is_no_loss_once_confirmed(shop: ScriptedBroker, broker, vhost, is_confirmed) -> None:
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    page = Page.open(client, f"/brokers/{shop.row.pk}/operations/queue.delete", vhost=vhost, name="delete")
    if is_confirmed:
        page.press("Delete delete", typed="delete")
        assert "delete" not in {queue["name"] for queue in broker.api("GET", f"queues/{vhost}")}
    shop.delete("delete")
    assert [one.name for one in shop.run(3).findings] == ([] if is_confirmed else ["delete"])


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_vhost_deletion_on_a_page_is_no_loss_once_confirmed(shop: ScriptedBroker, broker, vhost, is_confirmed) -> None:
    plan = create_access_plan(shop.row, parse_edits([{"operation": "delete_vhost", "vhost": vhost}]), "root")
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    page = Page.open(client, f"/brokers/{shop.row.pk}/access/plans/{plan.pk}")
    if is_confirmed:
        page.press(re.search(r"Apply \d+ changes?", page.text)[0], typed=vhost)
        assert vhost not in {one["name"] for one in broker.api("GET", "vhosts")}
    for name in list(shop.queues):
        shop.delete(name)
    shop.vhost = "/"
    assert [one.title for one in shop.run(3).findings] == ([] if is_confirmed else ["Vhost deleted with messages"])
