"""Two brokers get the same failures, and one starts collecting. Their problems and alerts must stay the same."""

import numpy as np
import pytest

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, Rule
from brokers.core.by_broker import clear_broker_caches
from brokers.core.clock import now_ms
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.findings.endings import End, find_endings
from brokers.findings.models import DetectorRecord
from brokers.findings.storage import load_findings
from brokers.messages.follow.poll_metrics import add_collected_metrics
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.storage import insert_messages
from brokers.metrics.collected import get_value_with_collected, read_metrics_with_collected
from brokers.metrics.consumer_states.pace_store import load_learned_paces
from brokers.metrics.derived_columns import PollInputs, add_derived_columns
from brokers.metrics.exits.readings import COUNTERS
from brokers.metrics.series.codec import Snapshot, Table, decode_snapshot
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.store import save_snapshot
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.details import VhostDetail
from brokers.registry.slots import ObjectIndex, ObjectName
from tests.alerts.histories import make_rule
from tests.brokers.findings.test_failure_states import fail
from tests.brokers.findings.worked_queue import Workload, iter_polls
from tests.messages.collected.support import mark_collected
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.support.warren.detectors import detect_problems

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]

SECONDS = 480
BACKLOG = 3000
COLLECTED_PER_POLL = 400


class Site:
    """A broker whose statistics show Warren's collecting one poll late."""

    def __init__(self, load: Workload, queue: str, start_ms: int, *, has_counters: bool = True) -> None:
        self.broker = make_broker()
        self.queue = queue
        self.start_ms = start_ms
        self.has_counters = has_counters
        self.is_collecting = False
        self.moved = 0
        self.last = None
        details = load.define_queues()
        queues = [snapshot_queue("v", name, detail=detail) for name, detail in details.items()]
        objects = {Kind.VHOST: [SnapshotObject("", "v", {}, VhostDetail())], Kind.QUEUE: queues}
        stored = append_snapshot(self.broker, objects, at_ms=start_ms, cadence_ms=600_000)
        self.tables = decode_snapshot(stored.payload).tables
        stored.delete()
        self.broker.objects_seen.update(first_seen_ms=start_ms)
        self.directory = ObjectIndex(self.broker.pk)
        self.directory.refresh()
        slots = [self.directory.by_name[Kind.QUEUE][ObjectName("v", name)] for name in details]
        self.order = np.argsort(slots)
        self.row = list(details).index(queue)
        self.slot = slots[self.row]

    def start_collecting(self) -> None:
        mark_collected(self.broker, "v", self.queue)
        self.is_collecting = True

    def archive(self, count: int, second: int) -> None:
        ids = insert_messages(self.broker, "v", self.queue, [Delivery(0, False, b"", b"", b"\0\0", b"x")] * count, "")
        ArchivedMessage.objects.filter(pk__in=ids).update(archived_ms=self.start_ms + second * 1000)

    def poll(self, second: int, reported: dict[str, np.ndarray], backlog: int = BACKLOG) -> None:
        columns = {name: values.copy() for name, values in reported.items()}
        columns["ready"][self.row] += backlog - self.moved
        if self.is_collecting and (count := int(min(columns["ready"][self.row], COLLECTED_PER_POLL))):
            self.archive(count, second)
            self.moved += count
            columns["consumers"][self.row] = 1
        for name in ("delivered", "acknowledged"):
            columns[name][self.row] = self.moved
        for name in () if self.has_counters else COUNTERS:
            columns[name][self.row] = np.nan
        table = Table(self.tables[Kind.QUEUE].slots, {name: values[self.order] for name, values in columns.items()})
        sums = {name: columns[name].sum(keepdims=True) for name in ("ready", "unacked")}
        totals = {kind: Table(np.zeros(1, np.uint32), sums) for kind in (Kind.VHOST, Kind.BROKER)}
        snapshot = Snapshot(self.start_ms + second * 1000, {**totals, Kind.QUEUE: table})
        snapshot = add_derived_columns(self.broker.pk, snapshot, self.directory, PollInputs(last=self.last))
        self.last = add_collected_metrics(self.broker, snapshot, self.directory, self.last)
        save_snapshot(self.broker.pk, self.last, 10_000)
        evaluate_rules(self.broker.pk)
        detect_problems(self.broker, now_ms=snapshot.at_ms)

    def get(self, metric: str) -> float:
        return self.last.table(Kind.QUEUE).value(self.slot, metric)

    def list_reports(self) -> set[tuple[str, ...]]:
        records = DetectorRecord.objects.filter(broker=self.broker)
        assert not records.filter(failed=True)
        found = [one for row in records for one in load_findings(self.broker.pk, row.detector, row.revision)]
        alerts = Alert.objects.filter(broker=self.broker).values_list("rule__name", "object", "state")
        return {(one.code, one.name, one.severity, one.source_queue) for one in found} | set(alerts)


@pytest.fixture(autouse=True)
def rules() -> None:
    Rule.objects.all().delete()
    documents = (
        {"name": "deep", "measure": "ready", "above": 2500},
        {"name": "too deep", "measure": "total", "above": 9000, "dead_letters": True},
        {"name": "growing", "measure": "growth", "above": 5, "clear": 1, "dead_letters": True},
        {"name": "spike", "measure": "growth", "above": 1000, "dead_letters": True},
        {"name": "old", "measure": "time_lag", "above": 60, "dead_letters": True},
    )
    for document in documents:
        make_rule(**document)


@pytest.mark.parametrize(
    ("load", "queue", "start_s", "has_counters", "expected"),
    [
        (Workload(), "parked", 300, False, {"deep"}),
        (Workload(fail(0.4)), "parked", 300, True, {"old", "growing", "failing", "dead_letters_grow"}),
        (Workload(fail(0.4)), "parked", 80, True, {"growing", "failing", "dead_letters_grow"}),
        (Workload(fail(0.4, "move"), error_queue="error.work"), "error.work", 80, True, {"failing"}),
        (Workload(fail(0.4, "move"), error_queue="failed"), "failed", 300, True, {"dead_letters_grow"}),
    ],
)
def test_collecting_changes_no_problem_or_alert(load, queue, start_s, has_counters, expected) -> None:
    # Without counters, only the archive knows the age of its messages.
    Rule.objects.filter(name="old").update(enabled=has_counters)
    start_ms = now_ms() - SECONDS * 1000
    plain, collecting = (Site(load, queue, start_ms, has_counters=has_counters) for _ in range(2))
    collecting.archive(2000, second=0)
    for second, columns in iter_polls(load, SECONDS):
        if second == start_s:
            collecting.start_collecting()
        if second == start_s + 40:
            clear_broker_caches()
        plain.poll(second, columns)
        collecting.poll(second, columns)
        assert collecting.list_reports() == plain.list_reports(), second
        assert not collecting.get("collected_total") > plain.get("ready") + 2000
        assert collecting.get("consumers") == 0
    assert expected <= {report[0] for report in plain.list_reports()}
    assert collecting.get("ready") < 30
    assert collecting.get("collected_total") == plain.get("ready") + 2000
    assert load_learned_paces(collecting.broker.pk).table(Kind.QUEUE).value(collecting.slot, "away.usual") == 0
    analyses = [analyze_snapshot(get_latest_snapshot(site.broker.pk)) for site in (plain, collecting)]
    grown = [sum(analysis.dead_letters[0].grown_by_slot.values()) for analysis in analyses]
    assert grown[1] == grown[0]
    assert find_endings(collecting.broker.pk, [End("queue", "v", queue, start_ms + (start_s + 90) * 1000)]) == {}


@pytest.mark.parametrize("is_purged", [True, False])
def test_purge_is_still_reported_but_emptying_the_archive_is_not(is_purged: bool) -> None:
    load = Workload()
    site = Site(load, "parked", now_ms() - SECONDS * 1000)
    site.start_collecting()
    site.is_collecting = not is_purged
    for second, columns in iter_polls(load, 300):
        if second == 150:
            erase_messages(ArchivedMessage.objects.all(), None, "maya")
        site.poll(second, columns, backlog=0 if is_purged and second >= 150 else BACKLOG)
    record = DetectorRecord.objects.get(detector="disappearances")
    assert len(load_findings(site.broker.pk, record.detector, record.revision)) == is_purged
    assert ("deep", "parked", "ended") in site.list_reports()


@pytest.mark.parametrize("kind", [Kind.VHOST, Kind.BROKER])
def test_rules_on_totals_count_collected_messages(kind: Kind) -> None:
    Rule.objects.all().delete()
    for measure, above in (("ready", 2500), ("total", 2500), ("growth", 5)):
        make_rule(name=measure, kind=kind, measure=measure, above=above, resolve_after_ms=0)
    make_rule(name="counted twice", kind=kind, above=4500)
    load, start_ms = Workload(fail(0.4)), now_ms() - SECONDS * 1000
    site = Site(load, "parked", start_ms)
    for second, columns in iter_polls(load, 300):
        if second == 120:
            site.start_collecting()
        site.poll(second, columns)
    assert site.get("ready") < 30
    alerts = Alert.objects.values_list("rule__name", "state")
    assert sorted(alerts) == [("growth", "firing"), ("ready", "firing"), ("total", "firing")]
    snapshot = get_latest_snapshot(site.broker.pk)
    assert BACKLOG < get_value_with_collected(snapshot, kind, 0, "ready") < 4500
    history = read_metrics_with_collected(site.broker.pk, kind, [0], ["ready"], start_ms, now_ms(), step_ms=60_000)
    assert BACKLOG <= np.nanmin(history.low["ready"]) <= np.nanmax(history.high["ready"]) < 4500


def test_removing_the_oldest_message_does_not_restart_the_age() -> None:
    load = Workload()
    site = Site(load, "parked", now_ms() - SECONDS * 1000)
    site.start_collecting()
    site.archive(1, second=-7200)
    timestamp = b"\x00\x40" + (site.start_ms // 1000 - 3600).to_bytes(8)
    insert_messages(site.broker, "v", "parked", [Delivery(0, False, b"", b"", timestamp, b"y")], "")
    for second, columns in iter_polls(load, 40):
        if second == 20:
            erase_messages(ArchivedMessage.objects.filter(archived_ms__lt=site.start_ms), None)
        site.poll(second, columns, backlog=0)
    assert 3620 < site.get("collected_age") < 3650
