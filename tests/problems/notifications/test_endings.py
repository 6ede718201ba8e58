"""Only a recovery is called "Resolved"."""

import math

import pytest
from django.urls import reverse

from brokers.detection.detectors import disappearances
from brokers.findings.endings import End, find_endings
from brokers.findings.models import Occurrence
from brokers.problems.links import get_problem_url
from dashboard.accounts.rights import Role
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.loss.support import ScriptedBroker
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate

ENDINGS = {
    "delete": "The queue was deleted with about 500,000 messages.",
    "purge": "The backlog of about 500,000 messages is gone, but Warren didn’t see it delivered. "
    "It may have been purged.",
    "consume": "",
}


@pytest.mark.parametrize("action", ENDINGS)
def test_notifications_pages_and_api_say_what_ended_a_backlog(scene, action):
    make_webhook(fallback=True)
    make_rule("Long", measure="ready", above=10, for_ms=180_000)
    scene.faults["pay.a"] = "stopped"
    scene.values = {"ready": 500_123.0, "delivered": 7.0}
    firing = scene.run(300, 60)["on-call"]
    scene.faults.clear()
    scene.values = {"consumers": 0.0, "delivered": 500_130.0 if action == "consume" else 7.0}
    if action == "delete":
        scene.delete_queue()
    ended = [one for one in scene.run(300, 60)["on-call"] if one.is_resolved]

    ending = ENDINGS[action]
    word = "Ended" if ending else "Resolved"
    assert {one.title for one in ended} == {f"{word}: {title} (pay.a on shop)" for title in ("Long", "No consumers")}
    assert [one.objects[0].ending for one in ended] == [ending, ending]
    assert {one.incidents for one in ended} == {one.incidents for one in firing}
    occurrence = Occurrence.objects.get(code="backlog")
    assert occurrence.ending == ending
    client = signed_in(make_user("ada", Role.ADMINISTRATOR))
    # While the loss itself is open, the links to its queue's earlier problems lead there.
    for event in Occurrence.objects.filter(is_event=True):
        client.post(f"{get_problem_url(event.problem_identity)}/acknowledge")
    for url in (get_problem_url(occurrence.problem_identity), reverse("pages:alert_history")):
        text = Page.open(client, url).text
        assert word in text
        assert ending in text
    for query in ("problems?status=resolved", "alerts?state=ended"):
        assert ending in [one["ending"] for one in client.get(f"/api/v1/{query}").json()["items"]]


@pytest.mark.parametrize(
    ("consumers", "depths", "is_recovery"),
    [((0, 0), [0], False), ((1, 1), [0], False), ((0, 1), [0], True), ((1, 1), [600, 300, 0], True)],
)
def test_recovery_needs_evidence_without_delivery_counters(db, clock, consumers, depths, is_recovery):
    shop = ScriptedBroker(clock, disappearances.DETECTOR)
    queue = shop.declare("orders", 900, last_clients=("worker",))
    queue.update(consumers=consumers[0], delivered=math.nan, acknowledged=math.nan)
    shop.run(2)
    for depth in [*depths, 0]:
        queue.update(ready=depth, consumers=consumers[1])
        shop.run(1)
    endings = find_endings(shop.row.pk, [End("queue", "v", "orders", clock.now_ms)])
    assert ["didn’t see it delivered" in one for one in endings.values()] == ([] if is_recovery else [True])


@pytest.mark.parametrize("delivered", [0, math.nan])
def test_gradual_loss_is_counted_from_its_start(db, clock, delivered):
    shop = ScriptedBroker(clock, disappearances.DETECTOR)
    queue = shop.declare("orders", 300)
    queue.update(consumers=0, delivered=delivered)
    shop.run(2)
    for depth in (280, 0, 0):
        queue.update(ready=depth)
        shop.run(1)
    (ending,) = find_endings(shop.row.pk, [End("queue", "v", "orders", clock.now_ms)]).values()
    assert ending.startswith("The backlog of about 300 messages is gone")


@pytest.mark.parametrize(("delivered", "is_recovery"), [(0, False), (900, True)])
def test_stalled_consumer_is_no_evidence_of_recovery_with_slow_statistics(db, clock, delivered, is_recovery):
    shop = ScriptedBroker(clock, disappearances.DETECTOR)
    shop.totals["statistics_interval"] = 60
    queue = shop.declare("orders", 900, last_clients=("worker",))
    queue.update(consumers=1)
    shop.run(2)
    queue.update(ready=0, delivered=delivered)
    shop.run(2)
    endings = find_endings(shop.row.pk, [End("queue", "v", "orders", clock.now_ms)])
    assert ["didn’t see it delivered" in one for one in endings.values()] == ([] if is_recovery else [True])


def test_gets_before_a_purge_are_no_evidence_of_recovery(db, clock):
    shop = ScriptedBroker(clock, disappearances.DETECTOR)
    queue = shop.declare("orders", 1000)
    for depth, delivered in ((1000, 0), (990, 10), (980, 20), (0, 20)):
        queue.update(ready=depth, delivered=delivered)
        shop.run(1)
    (ending,) = find_endings(shop.row.pk, [End("queue", "v", "orders", clock.now_ms)]).values()
    assert ending.startswith("The backlog of about 1,000 messages is gone")
