"""One query checks all caches, and no cache outlives a change."""

import threading
from contextlib import suppress

import pytest
from django.db import connection, transaction

from brokers.alerts.rules.compiled_rule import load_enabled_rules
from brokers.core.clock import now_ms
from brokers.core.versions import check_caches_once
from brokers.detection import after_poll
from brokers.detection.expectations.storage import delete_expectations, replace_expectation
from brokers.findings.current import get_current_findings
from brokers.findings.silences.models import Silence
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from brokers.tasks import track
from brokers.teams.models import Team
from brokers.teams.ownership import load_owners
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def list_teams():
    return [team.name for team in load_owners().teams.values()]


def run_elsewhere(function):
    thread = threading.Thread(target=lambda: (function(), connection.close()))
    thread.start()
    thread.join()


def test_unchanged_caches_cost_one_query(clock, django_assert_num_queries):
    broker = make_broker()
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "orders", ready=1)]})

    def read_all():
        return get_latest_snapshot(broker.pk), get_current_findings(broker.pk), load_enabled_rules(), list_teams()

    first = read_all()
    with django_assert_num_queries(1), check_caches_once():
        assert read_all() == read_all() == first


def test_own_write_applies_at_once_and_another_within_a_second(clock):
    with check_caches_once():
        assert list_teams() == []
        Team.objects.create(name="a")
        assert list_teams() == ["a"]
        run_elsewhere(lambda: Team.objects.create(name="b"))
        with check_caches_once():
            assert list_teams() == ["a", "b"]
        run_elsewhere(lambda: Team.objects.create(name="c"))
        clock.advance(1.1)
        assert list_teams() == ["a", "b", "c"]


def test_write_that_is_rolled_back_leaves_no_trace():
    with check_caches_once():
        with suppress(ZeroDivisionError), transaction.atomic():
            Team.objects.create(name="a")
            assert list_teams() == ["a"]
            raise ZeroDivisionError
        assert list_teams() == []


def test_new_rows_are_not_cached_under_an_old_version(clock):
    clock.freeze()
    with check_caches_once():
        load_enabled_rules()
        run_elsewhere(lambda: (Team.objects.create(name="a"), list_teams()))
        list_teams()
    Team.objects.all().delete()
    assert list_teams() == []


def test_expectation_that_is_removed_during_detection_no_longer_applies(clock, monkeypatch):
    clock.freeze()
    broker, read_snapshot = make_broker(), after_poll.get_latest_snapshot
    down = snapshot_queue("/", "orders", detail=QueueDetail(type="classic", state="down"), ready=5, consumers=0)

    def poll_and_detect():
        clock.advance(20)
        append_snapshot(broker, {Kind.QUEUE: [down]}, at_ms=now_ms())
        track()
        return get_current_findings(broker.pk).findings

    def undo_meanwhile(broker_id):
        snapshot = read_snapshot(broker_id)
        run_elsewhere(lambda: delete_expectations(list(Silence.expectations.all())))
        return snapshot

    [finding] = [poll_and_detect() for _ in range(8)][-1]
    target = {name: getattr(finding, name) for name in ("kind", "vhost", "name", "title", "severity")}
    target["fault"] = finding.code
    replace_expectation(
        Silence(
            broker=broker,
            origin="user",
            until="worse",
            created_by="maya",
            created_ms=now_ms(),
            recurring=True,
            **target,
        )
    )
    assert poll_and_detect()[0].verdict
    monkeypatch.setattr(after_poll, "get_latest_snapshot", undo_meanwhile)
    assert not poll_and_detect()[0].verdict


def test_latest_snapshot_never_goes_back():
    broker = make_broker()

    def poll(ready):
        append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "orders", ready=ready)]})
        return get_latest_snapshot(broker.pk)

    poll(1)
    with check_caches_once():
        first = get_latest_snapshot(broker.pk)
        run_elsewhere(lambda: poll(2))
        assert get_latest_snapshot(broker.pk).snapshot_id > first.snapshot_id
