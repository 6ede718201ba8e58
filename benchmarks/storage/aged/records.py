"""Fills the tables that grow with time. Related rows have the same ID, and all belong to broker 1."""

from benchmarks.storage.aged.cluster import LASTING_QUEUES, get_queue_name
from benchmarks.storage.aged.rows import ID, TIME, Past, Sql, cycle
from brokers.access.models import AccessChange, Plan, PlanStep
from brokers.access.usage.models import CoveredPeriod, Observation
from brokers.alerts.models import Alert, Attempt, Change, Notification, Recipient
from brokers.cluster.probe.models import ProbeRound
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.findings.models import Occurrence
from brokers.findings.silences.models import Silence
from brokers.jobs.models import Job
from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.messages.models import ArchivedMessage, FailureGroup, GroupEvent, LedgerBatch, Reason
from brokers.messages.store.segments import write_segments
from brokers.messages.store.storage import insert_messages
from brokers.messages.store.undo_copies import KEPT_MS
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker
from brokers.timeline.annotations.models import Annotation
from brokers.timeline.models import AffectedObject, ObservedChange, TemporaryQueueSummary
from dashboard.accounts.models import AuditChange, AuditEntry, AuditStep

_SLOT = Sql(f"i % {LASTING_QUEUES}")
_QUEUE = Sql(f"'app.' || ({_SLOT.text})")
_UNIQUE = Sql("'key' || i")
_END = Sql("t + 120000")
_PLACE = {"broker": 1, "vhost": "/"}
_PERMISSIONS = {
    "kind": "permissions",
    "user": _QUEUE,
    "vhost": "/",
    "before": {"configure": ".*", "write": ".*", "read": ".*"},
    "after": {"configure": "", "write": ".*", "read": ".*"},
}


def get_problem_key(number: int) -> str:
    return ProblemIdentity(1, "queue", "/", get_queue_name(number), BACKLOG).key


def insert_records(past: Past) -> None:
    _insert_alerts(past)
    _insert_timeline(past)
    _insert_replays(past)
    _insert_access(past)


def _insert_alerts(past: Past) -> None:
    key = cycle(*map(get_problem_key, range(LASTING_QUEUES)))
    problem = {**_PLACE, "kind": "queue", "severity": "warning", "ended_ms": _END}
    named = {**problem, "name": _QUEUE, "title": "No consumers"}
    past.insert(Occurrence, **named, key=key, code=BACKLOG, source="health")
    past.insert(
        Alert,
        **problem,
        occurrence=ID,
        rule=1,
        slot=_SLOT,
        object=_QUEUE,
        state="ended",
        fired_ms=TIME,
        value=0,
        peak=900,
    )
    past.insert(Change, alert=ID, before="pending", after="firing")
    sent = {"channel": 1, "group": "rule:1:1:0"}
    past.insert(Notification, **sent, key=_UNIQUE, rule=1, broker=1, kind="firing", message={}, outcome="sent")
    past.insert(Attempt, notification=ID, took_ms=20)
    past.insert(
        Recipient,
        **named,
        **sent,
        alert=ID,
        problem_key=key,
        notification=ID,
        first_sent_ms=TIME,
        sent_ms=TIME,
        closed_ms=_END,
    )
    past.insert(Silence, reason="Deploy", ends_ms=_END)


def _insert_timeline(past: Past) -> None:
    action = cycle("queue.declare", "letters.replay", "letters.look")
    member = {"user": 1, "who": "admin", "via": "page"}
    past.insert(
        AuditEntry,
        **_PLACE,
        **member,
        broker_name="busy",
        action=action,
        subject=_QUEUE,
        outcome="done",
        finished_at=TIME,
    )
    past.insert(AuditChange, entry=ID, subject=_QUEUE, after={"durable": True})
    # Steps are deleted after 30 days, long before their entries.
    Past(min(past.days, 30), past.end_ms, past.rows).insert(
        AuditStep, entry=ID, position=0, subject=_QUEUE, state="done"
    )
    change = cycle("consumers.gone", "queue.declare", "binding.add")
    past.insert(ObservedChange, **_PLACE, action=change, title=_QUEUE)
    past.insert(AffectedObject, **_PLACE, change=ID, kind="queue", name=_QUEUE, action=change)
    past.insert(TemporaryQueueSummary, **_PLACE, family="celeryev.*", declared=10, deleted=10)
    past.insert(Annotation, **_PLACE, text=_UNIQUE, kind="deploy", who="admin")
    alarm = {"kind": cycle("memory_alarm_over", "memory_alarm"), "severity": cycle("ok", "critical")}
    past.insert(BrokerEvent, **alarm, broker=1, node="rabbit@busy", title="Memory alarm")
    past.insert(ProbeRound, kept_days=30, **_PLACE, queue_type="classic", took_ms=12)


def _insert_replays(past: Past) -> None:
    past.insert(
        Job,
        kind=cycle("operations", "replay", "operations"),
        broker=1,
        source=Sql(f"""'[1, "/", "' || {_QUEUE.text} || '"]'"""),
        title=_QUEUE,
        params={"kind": "replay", "vhost": "/", "queue": get_queue_name(1)},
        counts={"sent": 1},
        state="done",
        started_ms=TIME,
        ended_ms=_END,
        audit_id=ID,
    )
    past.insert(LedgerBatch, job=ID, number=0, settled_ms=_END)
    past.insert(
        ArchivedMessage,
        **_PLACE,
        queue=_QUEUE,
        job=ID,
        size=0,
        properties_size=0,
        acknowledged=True,
        place="replayed",
        left_ms=_END,
    )
    past.insert(FailureGroup, **_PLACE, queue=_QUEUE, key=_UNIQUE, title="TimeoutError", stored_state="resolved")
    past.insert(GroupEvent, group=ID, kind="replayed", count=1, job=ID)


def insert_stored_messages(now_ms: int) -> None:
    """Size limits bound these messages, so every age has the same ones, next to the rows of those that have left."""
    queue = get_queue_name(2)
    messages = [Delivery(1, False, b"", b"work", b"\0\0", b'{"order": %d}' % number) for number in range(20)]
    rule = AutoScanRule.objects.create(broker_id=1, vhost="/", stored_selection={"include": [queue]}, mode="collect")
    CollectedQueue.objects.create(broker_id=1, rule=rule, vhost="/", queue=queue)
    for name in (get_queue_name(1), queue):
        insert_messages(Broker.objects.get(pk=1), "/", name, messages, "")
    ArchivedMessage.objects.filter(acknowledged=False).update(acknowledged=True)
    job = Job.objects.filter(kind="replay").latest("pk")
    write_segments(1, "/", get_queue_name(1), Reason.UNDO, messages, job_id=job.pk, expires_ms=now_ms + KEPT_MS)


def _insert_access(past: Past) -> None:
    past.insert(AccessChange, **_PERMISSIONS, broker=1)
    past.insert(Plan, broker=1, edits=[], preview={}, state="applied", applied_ms=TIME, ended_ms=TIME)
    past.insert(PlanStep, **_PERMISSIONS, plan=ID, number=1, outcome="done", at_ms=TIME)
    operation = cycle("declare", "consume", "get")
    past.insert(Observation, **_PLACE, digest=_UNIQUE, user=_QUEUE, operation=operation, kind="queue", name=_UNIQUE)
    past.insert(CoveredPeriod, broker=1, source="polling", to_ms=_END)
