"""A regrouped failure isn't new, and a change in the topology regroups as little as possible."""

import json
import time
from contextlib import contextmanager

import pika
import pytest

from brokers.core.clock import now_ms
from brokers.findings.models import Occurrence
from brokers.findings.silences.models import Silence, Until
from brokers.messages.content import grouping, reading
from brokers.messages.content.models import FailureMapping, JobGrouping
from brokers.messages.index import group_rows
from brokers.messages.index.index import load_summary
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.upkeep import ScanOutdatedError, discard_scans, refresh_scan, verify_scans
from brokers.messages.jobs.archive.archiving import archive_messages, search_archive
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import MessageSelection, ReplaySpec, Target
from brokers.messages.models import ArchivedMessage, FailureGroup, GroupState, Scan
from brokers.topology.reading import invalidate_topologies
from brokers.topology.stored import refresh_stored_topology
from dashboard.messages.queries.group_titles import find_group_title
from tests.brokers.messages.test_libraries import envelope
from tests.problems.test_failure_groups import scene
from tests.support.messages.dead_letters import run_job_inline
from tests.support.messages.scans import update_indexes

__all__ = ["scene"]
pytestmark = pytest.mark.slow


@contextmanager
def group_as_version_5(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(reading, "_LAST_HEADER_VERSION", grouping.VERSION)
        patch.setattr(grouping, "VERSION", 5)
        patch.setattr(group_rows, "VERSION", 5)
        yield


def fail_jobs(scene, *names):
    before = scene.shop.count("dead")
    for name in names:
        body = json.dumps({"task_id": next(scene.numbers), "task_name": name})
        scene.shop.channel.basic_publish("", "work", body, pika.BasicProperties(expiration="0"))
    scene.shop.wait("dead", before + len(names))


def fail_in_symfony(scene, queue):
    """Symfony's transport `async` publishes its failure with the name of the queue as the routing key."""
    before = scene.shop.count("dead")
    channel = scene.shop.channel
    channel.exchange_declare("failed", "fanout")
    channel.queue_bind("dead", "failed")
    channel.basic_publish("failed", queue, envelope(f"No answer in {next(scene.numbers)} s"))
    scene.shop.wait("dead", before + 1)


def fail_in_spring(scene):
    before = scene.shop.count("dead")
    headers = {"x-exception-message": "Timeout", "x-original-exchange": "amq.topic", "x-original-routingKey": "paid"}
    scene.shop.channel.basic_publish("", "dead", b"%d" % next(scene.numbers), pika.BasicProperties(headers=headers))
    scene.shop.wait("dead", before + 1)


def peek(scene):
    """Return the groups of a new peek by their source queue and message type."""
    invalidate_topologies(scene.broker)
    scan = scene.scan()
    summaries = {row.group: load_summary(scan, row) for row in scan.groups.filter(count__gt=0)}
    groups = {(summary.source_queue, summary.message_type): group for group, summary in summaries.items()}
    assert len(groups) == len(summaries)
    return groups


def start_job(scene, select):
    return start_replay(
        scene.broker,
        ReplaySpec(vhost=scene.vhost, queue="dead", select=select, target=Target("queue", queue="work")),
        "maya",
    )


def list_open_problems():
    return list(Occurrence.objects.filter(ended_ms=None, code__startswith="failure.").values_list("pk", "code"))


@pytest.mark.parametrize("has_expired", [False, True])
def test_problem_continues_in_the_largest_part_of_a_split_group(scene, monkeypatch, has_expired):
    with group_as_version_5(monkeypatch):
        peek(scene)
        fail_jobs(scene, "shop:sync", "shop:mail", "shop:mail")
        [before] = peek(scene).values()
        before.events.create(kind="note", at_ms=1, text="Ticket 7")
        assert len(scene.notify()) == 1
    problems = list_open_problems()
    if has_expired:
        discard_scans(Scan.objects.all())

    groups = peek(scene)
    mail, sync = groups["work", "shop:mail"], groups["work", "shop:sync"]
    assert (mail.pk, mail.state, sync.state) == (before.pk, GroupState.NEW, GroupState.OPEN)
    for group in (mail, sync, FailureGroup.objects.get(key=before.key)):
        assert [event.text for event in group.events.all()] == ["Ticket 7"]
    assert scene.notify() == []
    assert list_open_problems() == problems != []

    time.sleep(1.1)
    fail_jobs(scene, "shop:refund")
    peek(scene)
    [sent] = scene.notify()
    assert sent["team"] == "Pay"


@pytest.mark.parametrize("fields", [{"silenced": True}, {"stored_state": GroupState.RESOLVED}, {}])
def test_later_failure_continues_its_group_after_the_upgrade(scene, monkeypatch, fields):
    with group_as_version_5(monkeypatch):
        fail_in_symfony(scene, "work")
        [(before, _)] = peek(scene)
        assert before == "async"
        if "silenced" in fields:
            FailureGroup.objects.update(silence=Silence.objects.create(until=Until.UNDONE, created_ms=1))
        else:
            FailureGroup.objects.update(**fields)
        scene.shop.channel.queue_purge("dead")
        peek(scene)
    fail_in_symfony(scene, "work")
    [((source, _), group)] = peek(scene).items()
    assert (source, group.silenced) == ("work", "silenced" in fields)
    expected = [("Warning: Failure reopened", "Pay")] if "stored_state" in fields else []
    assert [(sent["title"].partition(" (")[0], sent["team"]) for sent in scene.notify()] == expected


def test_symfony_failure_has_one_source_in_groups_search_ownership_and_replays(scene):
    peek(scene)
    fail_in_symfony(scene, "work")
    assert list(peek(scene)) == [("work", "App\\Message\\Order")]
    assert select_messages(scene.scan(), Selection(query="source_queue:work")).count == 1
    assert [sent["team"] for sent in scene.notify()] == ["Pay"]
    scene.replay(select=MessageSelection(source_queue="work"))
    scene.shop.wait("work", 1)


def test_key_stays_while_the_source_queue_is_deleted_and_declared(scene):
    channel = scene.shop.channel
    keys = set()
    for change in (channel.queue_declare, channel.queue_delete) * 2:
        change("messages")
        fail_in_symfony(scene, "messages")
        discard_scans(Scan.objects.all())
        [((source, _), group)] = peek(scene).items()
        keys.add((source, group.key))
    assert [source for source, _ in keys] == ["messages"]
    assert scene.notify() == []


def test_group_keeps_its_silence_when_its_source_becomes_known_and_then_ambiguous(scene):
    channel = scene.shop.channel
    fail_in_spring(scene)
    assert list(peek(scene)) == [("", "")]
    FailureGroup.objects.update(silence=Silence.objects.create(until="undone", created_ms=0))
    for subscriber, source in (("ship", "ship"), ("bill", "")):
        channel.queue_declare(subscriber)
        channel.queue_bind(subscriber, "amq.topic", "paid")
        # Otherwise, the queues that dead-letter here would be the only candidates.
        channel.queue_delete("work")
        fail_in_spring(scene)
        groups = peek(scene)
        assert list(groups) == [(source, "")]
        assert groups[source, ""].silenced
    assert scene.notify() == []


def test_archived_group_is_regrouped_quietly_once_the_topology_is_known(scene):
    fail_in_symfony(scene, "work")
    archive_messages(scene.broker, scene.vhost, "dead", 10, "maya")
    update_indexes()
    before = FailureGroup.objects.get()
    before.change_state(GroupState.NEW, now_ms())
    before.events.create(kind="note", at_ms=1, text="Ticket 7")

    refresh_stored_topology(scene.broker, scene.vhost)
    scan = Scan.objects.get()
    with pytest.raises(ScanOutdatedError):
        refresh_scan(scan)
    update_indexes()
    scan.refresh_from_db()
    row = scan.groups.get(count=1)
    assert (load_summary(scan, row).source_queue, row.group.pk, row.group.state) == ("work", before.pk, GroupState.NEW)
    assert row.group.key != before.key
    assert row.group.events.filter(text="Ticket 7").count() == 1


def test_queued_job_keeps_its_selection_when_the_source_and_the_mapping_change(scene):
    fail_in_symfony(scene, "messages")
    fail_jobs(scene, "shop:sync")
    key = peek(scene)["work", "App\\Message\\Order"].key
    select = MessageSelection(groups=(key,))
    job = start_job(scene, select)
    scene.shop.channel.queue_declare("messages")
    invalidate_topologies(scene.broker)
    refresh_stored_topology(scene.broker, scene.vhost)
    FailureMapping.objects.create(pattern="dead", error="body.task_name", group_by="body.task_id")
    assert run_job_inline(job).counts["sent"] == 1
    assert not JobGrouping.objects.exists()
    assert [json.loads(body)["task_name"] for body in scene.shop.bodies("dead")] == ["shop:sync"]


def test_job_from_before_the_upgrade_keeps_its_selection(scene, monkeypatch):
    fail_in_symfony(scene, "work")
    fail_jobs(scene, "shop:sync", "shop:mail")
    fail_in_spring(scene)
    with group_as_version_5(monkeypatch):
        groups = peek(scene)
    select = MessageSelection(groups=(groups["work", ""].key, groups["async", "App\\Message\\Order"].key))
    job = start_job(scene, select)
    # As the migration leaves it.
    JobGrouping.objects.update(version=5, topology=b"", mapping=None)
    assert run_job_inline(job).counts["sent"] == 3
    assert scene.shop.bodies("dead") == [b"3"]


def test_job_from_before_the_upgrade_keeps_its_source_queue_filter(scene):
    death = {"queue": "bill", "reason": "rejected", "count": 1, "exchange": "", "routing-keys": ["bill"]}
    scene.shop.channel.basic_publish("", "dead", b"x", pika.BasicProperties(headers={"x-warren-deaths": [death]}))
    scene.shop.wait("dead", 1)
    job = start_job(scene, MessageSelection(source_queue="bill"))
    JobGrouping.objects.update(version=5, topology=b"", mapping=None)
    assert run_job_inline(job).counts["sent"] == 1


def load_archived_groups(scene):
    """Return the keys by source queue and message type."""
    verify_scans()
    update_indexes()
    scan = Scan.objects.get(kind="archive")
    summaries = {row.group.key: load_summary(scan, row) for row in scan.groups.filter(count__gt=0)}
    return {(summary.source_queue, summary.message_type): key for key, summary in summaries.items()}


def test_key_of_a_split_group_selects_only_its_remaining_part(scene, monkeypatch):
    refresh_stored_topology(scene.broker, scene.vhost)
    with group_as_version_5(monkeypatch):
        fail_jobs(scene, "", "shop:sync", "shop:mail")
        archive_messages(scene.broker, scene.vhost, "dead", 10, "maya")
        update_indexes()
    keys = load_archived_groups(scene)
    rows = ArchivedMessage.objects.all()
    assert [search_archive(rows, group=key).count() for key in keys.values()] == [1, 1, 1]
    assert set(rows.values_list("group_key", flat=True)) == set(keys.values())
    assert scene.replay(from_archive=True, select=MessageSelection(groups=(keys["work", ""],))).counts["sent"] == 1


def test_archived_group_names_the_queue_that_its_replay_reaches(scene):
    channel = scene.shop.channel
    channel.queue_delete("work")
    fail_in_spring(scene)
    archive_messages(scene.broker, scene.vhost, "dead", 10, "maya")
    for source in ("ship", "bill"):
        channel.queue_delete("ship")
        channel.queue_declare(source)
        channel.queue_bind(source, "amq.topic", "paid")
        invalidate_topologies(scene.broker)
        refresh_stored_topology(scene.broker, scene.vhost)
        update_indexes()
        scan = Scan.objects.get(kind="archive")
        row = scan.groups.get(count=1)
        assert load_summary(scan, row).source_queue == source
        assert find_group_title(scene.broker.pk, scene.vhost, "dead", row.group.key) == f"Timeout · Failed in {source}"
    scene.replay(from_archive=True, select=MessageSelection(groups=(row.group.key,)))
    assert scene.shop.count("bill") == 1


def test_replay_takes_no_other_queue_for_a_deleted_source(scene):
    scene.shop.channel.queue_declare("messages")
    fail_in_symfony(scene, "messages")
    peek(scene)
    scene.shop.channel.queue_delete("messages")
    assert [source for source, _ in peek(scene)] == ["messages"]
    assert scene.replay().counts["sent"] == 0
    assert (scene.shop.count("dead"), scene.shop.count("work")) == (1, 0)


def fail_without_time(scene, *names):
    before = scene.shop.count("dead")
    properties = pika.BasicProperties(headers={"x-exception-message": "Timeout"})
    for name in names:
        body = json.dumps({"id": next(scene.numbers), "task_name": name})
        scene.shop.channel.basic_publish("", "dead", body, properties)
    scene.shop.wait("dead", before + len(names))


def test_new_job_name_inherits_no_silence(scene):
    fail_without_time(scene, "")
    peek(scene)
    FailureGroup.objects.update(silence=Silence.objects.create(until="undone", created_ms=0))
    fail_without_time(scene, "shop:refund")
    assert not peek(scene)["work", "shop:refund"].silenced
    assert len(scene.notify()) == 1


def test_problem_of_failures_without_a_time_continues_after_the_upgrade(scene, monkeypatch):
    with group_as_version_5(monkeypatch):
        peek(scene)
        fail_without_time(scene, "shop:sync", "shop:mail", "shop:mail")
        [before] = peek(scene).values()
        assert len(scene.notify()) == 1
    discard_scans(Scan.objects.all())
    assert peek(scene)["work", "shop:mail"].pk == before.pk
    # Only the source queue's owner is new to the problem.
    assert [sent["team"] for sent in scene.notify()] == ["Pay"]
    assert [code for _, code in list_open_problems()] == [f"failure.{before.pk}"]
