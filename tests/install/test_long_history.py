"""Shortcuts for large tables return the same results, and old records expire. See the benchmark `aged`."""

from functools import partial

import numpy as np
import pytest
from django.test import Client

from brokers.alerts.backtest import load_backtest_objects
from brokers.alerts.rules.selection import RuleScope
from brokers.alerts.tasks import tidy
from brokers.core.clock import DAY_MS, now_ms
from brokers.core.large_tables import iter_in_pages, list_distinct_values
from brokers.findings.silences.models import Silence
from brokers.metrics.lag.flow import QueueFlow
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.retention import Retention, set_retention
from brokers.metrics.streams import select_stream_ids
from brokers.polling.models import PollState
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from brokers.registry.slots import ObjectName, assign_object_ids, save_object_details_and_deletions
from brokers.timeline.tasks import delete_old_changes
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.timeline.queries import TimelineTarget, read_timeline
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = pytest.mark.django_db


def add_queues(broker: Broker, lives: dict[str, tuple[int, int | None]]) -> None:
    for slot, (name, (declared_ms, deleted_ms)) in enumerate(lives.items()):
        assign_object_ids(broker, "queue", [ObjectName("/", name)], declared_ms)
        save_object_details_and_deletions(broker, "queue", {}, {slot: deleted_ms})


def test_backtest_loads_only_matching_queues_that_lived_in_the_period() -> None:
    broker = make_broker()
    add_queues(
        broker, {"a.live": (0, None), "a.before": (0, 99), "a.during": (0, 150), "a.after": (201, 300), "A.%": (0, 300)}
    )
    for pattern, expected in {
        "": {"a.live", "a.during", "A.%"},
        "a.*": {"a.live", "a.during"},
        "[ab].d?ring": {"a.during"},
        "A.%": {"A.%"},
    }.items():
        index = load_backtest_objects(
            RuleScope(Kind.QUEUE, names=NameSelection.from_fields(pattern)), broker.pk, 100, 200
        )
        assert {queue.name for queue in index.by_slot["queue"].values()} == expected


def test_deleted_and_redeclared_streams_are_recognized() -> None:
    broker = make_broker()
    add_queues(broker, {"classic": (0, None), "stream": (0, None), "deleted": (0, 5)})
    save_object_details_and_deletions(broker, "queue", dict.fromkeys((1, 2), b'{"type":"stream"}'), {})
    assert select_stream_ids(broker.pk, [0, 1, 2]) == {1, 2}
    save_object_details_and_deletions(broker, "queue", {2: b'{"type":"quorum"}'}, {1: 9, 2: None})
    assert select_stream_ids(broker.pk, [0, 1, 2]) == {1}


def test_new_queues_are_recognized_without_remembering_every_id() -> None:
    flow = QueueFlow()
    flow.mark_queues_as_seen(np.array([3, 5_000_000], np.uint32))
    is_new = flow.mark_queues_as_seen(np.array([3, 4_999_999, 5_000_000, 5_000_001], np.uint32))
    assert is_new.tolist() == [False, True, False, True]
    assert flow.seen.nbytes <= 100_000


def test_paging_yields_each_row_once_despite_inserts() -> None:
    entries = AuditEntry.objects.bulk_create(AuditEntry() for _ in range(12))
    rows = iter_in_pages(AuditEntry.objects.order_by("-pk"), 2)
    first = next(rows)
    AuditEntry.objects.create()
    assert [first, *rows] == entries[::-1]


def test_distinct_values_skip_duplicates_and_empty_text() -> None:
    assert list_distinct_values(AuditEntry, "who", 9) == []
    AuditEntry.objects.bulk_create(AuditEntry(who=who) for who in ("bo", "", "al", "bo", "cy"))
    assert list_distinct_values(AuditEntry, "who", 9) == ["al", "bo", "cy"]
    assert list_distinct_values(AuditEntry, "who", 2) == ["al", "bo"]


def test_audit_page_stops_counting(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dashboard.audit_log.queries.search.MAX_COUNTED", 2)
    client.force_login(make_user("ann", Role.ADMINISTRATOR))
    AuditEntry.objects.bulk_create(AuditEntry(who=who, action="queue.purge") for who in ("al", "al", "bo"))
    assert "More than <b>2</b>" in " ".join(client.get("/settings/audit").text.split())
    assert "More than" not in client.get("/settings/audit?who=al").text


def test_queue_keeps_old_purges_of_its_dead_letter_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dashboard.timeline.queries.selection._MAX_MESSAGE_ACTIONS", 2)
    broker = make_broker()
    dead = snapshot_queue("/", "dead", detail=QueueDetail(dead_letters_of=("orders",)))
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "orders"), dead]})
    for subject in ("dead", "other", "other"):
        broker.audit_entries.create(vhost="/", action="queue.purge", subject=subject, outcome="done")
    rights = Rights(scopes=frozenset({Scope(Role.VIEWER, broker.pk, "")}))
    [event] = read_timeline(rights, TimelineTarget(broker.pk, "/", "queue", "orders")).events
    assert "dead" in event.title


def test_silences_expire_400_days_after_their_end() -> None:
    for days in (401, 399, -1):
        Silence.objects.create(reason=str(days), created_ms=0, starts_ms=0, ends_ms=now_ms() - days * DAY_MS)
    tidy()
    assert set(Silence.objects.values_list("reason", flat=True)) == {"399", "-1"}


@pytest.mark.parametrize(
    ("history_days", "unreachable_days", "kept"),
    [(90, 0, {"399"}), (500, 0, {"399", "401"}), (400, 200, {"399", "401", "501"})],
)
def test_broker_events_never_expire_before_metrics(history_days: int, unreachable_days: int, kept: set[str]) -> None:
    broker = make_broker()
    set_retention(broker.pk, Retention(hour_d=history_days))
    PollState.objects.update(last_ok_ms=now_ms() - unreachable_days * DAY_MS)
    for days in (399, 401, 501):
        broker.events.create(title=str(days), at_ms=now_ms() - days * DAY_MS)
    broker.events.create(title="long downtime", at_ms=0, end_ms=now_ms())
    delete_old_changes()
    assert set(broker.events.values_list("title", flat=True)) == {*kept, "long downtime"}


def test_short_timeline_pages_add_up_to_the_whole_timeline() -> None:
    broker = make_broker()
    for second in range(12):
        at_ms = second * 1000
        if second % 2:
            broker.annotations.create(at_ms=at_ms, end_ms=20_000 if second == 1 else None, kind="note", text="Note")
        if second % 3:
            broker.events.create(at_ms=at_ms, kind="node_up", title="Node")
        broker.observed_changes.create(vhost="/", since_ms=at_ms, at_ms=at_ms, action="queue.declare", title="Queue")
    read = partial(read_timeline, Rights(scopes=frozenset({Scope(Role.VIEWER, broker.pk, "")})), TimelineTarget())
    pages = [read(limit=4)]
    while pages[-1].older:
        pages.append(read(limit=4, before=pages[-1].older))
    whole = read(limit=100).events
    assert len(whole) == 26
    assert tuple(event for page in pages for event in page.events) == whole
    assert [event.at_ms for event in read(since_ms=15_000).events] == [1000]
