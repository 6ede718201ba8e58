"""Messages that vanish at once are an event, unless they were consumed, hidden, or removed through Warren."""

from types import SimpleNamespace

import msgspec
import pytest

from brokers.detection.detectors import disappearances
from brokers.polling.fetching.capability_cache import CachedCapabilities
from brokers.polling.models import PollState
from brokers.timeline.models import ObservedChange
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.audit import get_command_line_actor
from dashboard.integrations.gateway.actions import send_and_audit_broker_request
from tests.problems.loss.support import ScriptedBroker
from tests.support.builders import SnapshotObject

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.fixture
def shop(clock) -> ScriptedBroker:
    shop = ScriptedBroker(clock, disappearances.DETECTOR, step_s=30)
    shop.declare("orders", 500_000)
    shop.declare("replies", 50, exclusive=True)
    shop.run(2)
    return shop


def test_deletion_counts_its_messages_and_links_to_the_earlier_backup(shop: ScriptedBroker, clock) -> None:
    before, _ = (
        DefinitionsCopy.objects.create(broker=shop.row, made_ms=clock.now_ms + offset_ms, checked_ms=0)
        for offset_ms in (-1000, 1000)
    )
    shop.delete("orders")
    shop.delete("replies")
    [finding] = shop.run(3).findings
    assert (finding.name, finding.messages, finding.is_event) == ("orders", 500_000, True)
    assert finding.links[-1][1].endswith(f"backup={before.pk}")
    assert ObservedChange.objects.get().detail == "About 500,000 messages lost"
    clock.advance(86_400)
    assert not shop.run(1).findings


def test_many_deletions_are_one_event_on_the_vhost(shop: ScriptedBroker) -> None:
    for name in "abcd":
        shop.declare(name, 10)
    shop.run(1)
    for name in "abcd":
        shop.delete(name)
    [finding] = shop.run(3).findings
    assert (finding.kind, finding.messages, len(finding.queues)) == ("vhost", 40, 4)


@pytest.mark.parametrize("outage_s", [0, 3600])
def test_wiped_broker_is_one_event(shop: ScriptedBroker, clock, outage_s: int) -> None:
    shop.declare("redeclared", 70)
    shop.run(1)
    clock.advance(outage_s)
    shop.uptime_s = 0
    shop.delete("orders")
    shop.declare("redeclared")
    [finding] = shop.run(4).findings
    assert (finding.kind, finding.title, finding.messages) == ("broker", "Broker lost its data", 500_070)


@pytest.mark.parametrize(("cluster_id", "misses", "is_wipe"), [("old", 0, False), ("new", 0, True), ("old", 1, True)])
def test_unchanged_cluster_id_rules_out_a_wipe(shop: ScriptedBroker, cluster_id, misses, is_wipe) -> None:
    def identify(**values):
        cached = CachedCapabilities("4.3.6", {"rabbit@a": "url"}, located_ms=1, entered="url", **values)
        PollState.objects.filter(broker=shop.row).update(capabilities=msgspec.json.encode(cached))

    identify(cluster_id="old")
    for name in "ab":
        shop.declare(name)
    shop.run(1)
    for name in "ab":
        shop.delete(name)
    shop.uptime_s = 0
    identify(cluster_id=cluster_id, misses=misses)
    assert [one.title for one in shop.run(11).findings] == ["Broker lost its data"] * is_wipe


def test_wipe_of_empty_queues_is_reported(shop: ScriptedBroker) -> None:
    for name in "abc":
        shop.declare(name)
    shop.run(1)
    shop.uptime_s = 0
    for name in "abc":
        shop.delete(name)
    [finding] = shop.run(11).findings
    assert (finding.title, finding.messages) == ("Broker lost its data", None)


@pytest.mark.parametrize("action", ["queue.purge", "queue.delete", "vhost.delete"])
@pytest.mark.parametrize("status", [204, 403])
def test_removal_through_the_gateway_is_no_loss_unless_it_failed(
    shop: ScriptedBroker, action: str, status: int
) -> None:
    actor = get_command_line_actor()
    route = SimpleNamespace(needs="administer", action=action)
    names = {"vhost": "v", "name": "orders"}
    send_and_audit_broker_request(actor, shop.row, route, "v", names, {}, lambda: SimpleNamespace(status=status))
    shop.queues["orders"].figures["ready"] = 0
    assert [one.code for one in shop.run(3).findings] == ([] if status == 204 else ["purged"])


def test_queue_that_is_hidden_for_a_while_loses_nothing(shop: ScriptedBroker) -> None:
    hidden = shop.queues.pop("orders")
    assert not shop.run(3).findings
    shop.uptime_s = 0
    shop.queues["orders"] = hidden
    assert not shop.run(4).findings


def test_queue_that_was_drained_between_polls_loses_nothing(shop: ScriptedBroker) -> None:
    shop.totals["delivered"] = 500_000
    shop.delete("orders")
    assert not shop.run(3).findings


def test_changed_url_loses_nothing(shop: ScriptedBroker) -> None:
    shop.row.management_url += "/other"
    shop.run(1)
    shop.delete("orders")
    assert not shop.run(3).findings


def test_deletion_during_a_rolling_restart_is_a_deletion(shop: ScriptedBroker) -> None:
    shop.other_nodes = [SnapshotObject("", "rabbit@b", {"uptime": 10_000})]
    for name in "ab":
        shop.declare(name, 70, node="rabbit@a", members=("rabbit@a", "rabbit@b"))
    shop.run(1)
    shop.uptime_s = 0
    for name in "ab":
        shop.delete(name)
    assert [one.title for one in shop.run(11).findings] == ["Queue deleted with messages"] * 2


@pytest.mark.parametrize(("names", "title"), [("a", "Queue disappeared with messages"), ("ab", "Broker lost its data")])
def test_full_restart_is_a_wipe_only_if_most_queues_are_gone(shop: ScriptedBroker, names: str, title: str) -> None:
    for name in "ab":
        shop.declare(name, 70)
    shop.run(1)
    shop.uptime_s = 0
    for name in names:
        shop.delete(name)
    assert [(one.title, one.messages) for one in shop.run(11).findings] == [(title, 70 * len(names))]
