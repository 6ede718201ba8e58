"""The failure groups of a collected queue notify and resolve from the archive, without a scan of the queue."""

import pytest

from brokers.core.clock import now_ms
from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.messages.index.upkeep import discard_scans
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import DeleteSpec
from brokers.messages.models import ArchivedMessage, Place, Scan
from brokers.messages.store.contents import erase_messages
from brokers.messages.tasks import tidy_scans
from brokers.teams.models import Team
from dashboard.accounts.audit import get_command_line_actor
from dashboard.messages.actions.put_back import start_undo_put_back
from tests.problems.test_failure_groups import NAMES, NEW, OLD, scene
from tests.support.messages.dead_letters import replay, run_job_inline
from tests.support.messages.outcomes import Application, wait_for_headline
from tests.support.messages.scans import update_indexes
from tests.support.warren.pages import Page

__all__ = ["scene"]
pytestmark = pytest.mark.slow


def start_collecting(scene):
    """Collect the backlog in several turns."""
    rule = AutoScanRule.objects.create(broker=scene.broker, mode="collect")
    rule.collected.create(broker=scene.broker, vhost=scene.vhost, queue="dead", confirmed_ms=now_ms())
    while scene.shop.count("dead"):
        collect(scene)
    CollectedQueue.objects.update(backlog_collected_ms=now_ms())


def collect(scene, *errors, timed=True):
    scene.fail(*errors, timed=timed)
    archiving.archive_messages(scene.broker, scene.vhost, "dead", 3, "")
    update_indexes()


@pytest.mark.parametrize("timed", [True, False])
def test_backlog_is_a_baseline_and_later_failures_notify_once(scene, timed):
    Team.objects.filter(name="Ops").update(notify=["pay"])
    scene.fail(OLD, *NAMES[:5], timed=timed)
    start_collecting(scene)
    assert scene.notify() == []
    collect(scene, OLD, NEW, NEW, timed=timed)
    [sent] = scene.notify()
    assert NEW in sent["text"]
    assert "2 messages failed" in sent["text"]
    assert "declined by northpay" in Page.open(scene.admin, "/problems").text
    collect(scene, NEW, timed=timed)
    assert scene.notify() == []
    scene.post("resolve", resolved="1")
    discard_scans(Scan.objects.all())
    tidy_scans()
    update_indexes()
    [resolved] = scene.notify()
    assert "marked as resolved" in resolved["text"]
    collect(scene, NEW, timed=timed)
    [reopened] = scene.notify()
    assert "Failure reopened" in reopened["title"]


def test_replay_resolves_despite_an_earlier_partial_scan(scene):
    scene.scan(NEW, NEW, limit=1)
    start_collecting(scene)
    with Application(scene.shop):
        for state in ("open", "resolved"):
            wait_for_headline(scene.replay(first=1, from_archive=True), "1 sent, none failed")
            assert scene.group.state == state
    assert list(scene.group.events.filter(kind="replayed").values_list("count", flat=True)) == [1, 1]


def test_history_counts_the_messages_that_came_back(scene):
    start_collecting(scene)
    collect(scene, NEW, NEW)
    scene.replay(from_archive=True)
    for _ in range(2):
        scene.shop.channel.basic_reject(scene.shop.channel.basic_get("work")[0].delivery_tag, requeue=False)
        scene.shop.wait("dead", 1)
        collect(scene)
    assert scene.group.events.get(kind="came_back").count == 2


def test_deleting_a_new_group_ends_its_problem(scene):
    start_collecting(scene)
    collect(scene, NEW)
    assert scene.group.state == "new"
    erase_messages(ArchivedMessage.objects.all(), Place.DISCARDED, "maya")
    update_indexes()
    assert scene.group.state == "open"


def test_undoing_a_deletion_does_not_reopen_its_group(scene):
    start_collecting(scene)
    collect(scene, NEW)
    scene.post("resolve", resolved="1")
    deletion = replay(scene.broker, scene.vhost, from_archive=True, kind=DeleteSpec, keeps_undo=True)
    update_indexes()
    run_job_inline(start_undo_put_back(get_command_line_actor(), deletion))
    update_indexes()
    assert (Scan.objects.get(kind="archive").count, scene.group.state) == (1, "resolved")
