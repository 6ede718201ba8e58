"""Stores rows in the old formats, and reads them after the migrations. Each function gets its own process."""

import json
import os
import signal
from datetime import timedelta
from importlib import import_module
from itertools import count
from types import SimpleNamespace

import msgspec
import zstandard
from django.contrib.auth import BACKEND_SESSION_KEY, HASH_SESSION_KEY, SESSION_KEY, get_user
from django.contrib.sessions.backends.db import SessionStore
from django.db import connection

from brokers.alerts.evaluation.memory import decode_evaluation_state
from brokers.alerts.models import Channel, Rule, Watch
from brokers.core import clock
from brokers.findings.models import DetectorRecord, Occurrence
from brokers.findings.silences.cache import list_queues_with_expected_drops
from brokers.findings.silences.models import Silence
from brokers.findings.storage import load_findings
from brokers.jobs.models import Job
from brokers.messages.content.models import JobGrouping
from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.messages.jobs.sources.archive_source import IN_DOUBT
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import Attachment, load_attachment
from brokers.messages.ledger.spec import Edit, ReplaySpec
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.contents import load_contents, read_content
from brokers.messages.store.notes import Doubt
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from brokers.registry.selection import EVERYTHING, NameSelection
from brokers.teams.document import list_team_patterns
from brokers.teams.models import Team
from brokers.timeline.models import Baseline
from brokers.timeline.state import deserialize_state
from dashboard.accounts.models import Pin, User
from dashboard.accounts.sessions import list_active_sessions
from dashboard.install.backup.rows import get_models_from_applied_migrations
from tests.install.backup.commands import run
from tests.messages.storage.test_planted_text import is_in_database_files
from tests.releases.problem_steps import check_converted_problems, store_old_problems

TEXT = "plantedtextinoldmessages"
BODIES = [bytes([number]) * size + TEXT.encode() for number, size in enumerate((0, 500, 20_000) * 2)]
EDIT = Attachment(edit=Edit(b"\0\0", BODIES[0]))
SELECTION = NameSelection(("a*", "b"), ("ab",), work_queues_only=True)
LABELED = {"include": ["a*", "b"], "exclude": ["ab"], "work_queues_only": True, "label": "label (1234)"}
DELETED_ID = 5000
SENT_NOTE = "Perhaps a double: a replay was interrupted."


def store_old_rows() -> None:
    """The database has the baseline's schema, which still has every old column."""
    models = {model.__name__: model for model in get_models_from_applied_migrations(connection)}

    def create(model, **fields):
        return models[model].objects.create(**fields)

    if connection.vendor == "sqlite":
        # The default of most builds, with which 1.1 left erased bodies in free pages.
        connection.cursor().execute("PRAGMA secure_delete=OFF")
    for name in ("DetectorRecord", "Channel", "Team"):
        models[name].objects.all().delete()
    broker = create("Broker", name="old")
    store_messages(create, models, broker)
    store_selections(create, broker)
    store_problems(create, broker)
    store_old_problems(create)
    for name, is_from_page in (("api", False), ("page", True), ("team", False)):
        create("Channel", name=name, kind="webhook", problems=True, explicit_routing=is_from_page, changed_ms=0)
    create("Channel", name="disabled", kind="webhook", problems=True, enabled=False, changed_ms=0)
    create("Channel", name="rules only", kind="webhook", fallback=True, changed_ms=0)
    create("Silence", pk=DELETED_ID, reason="deleted", created_ms=0, starts_ms=0, ends_ms=0).delete()
    create("BrokerEvent", broker=broker, at_ms=0, kind="back", title="old answers again after 9 s.")
    create("PollState", broker=broker, capabilities=b'{"version": "4.0.5", "prometheus": {}}')
    create("Watch", broker=broker, memory=msgspec.msgpack.encode([[1, 2, 3, *map(bytes, (4, 1, 8, 8, 8))]]))
    vhosts = {
        "of 1.1": {"objects": {"queue": {"pod": {}}}},
        "of 1.3": {"objects": {"queue": {"pod": {}, "orders": {}}}, "temporary": {"pod": {}}},
    }
    create("Baseline", broker=broker, at_ms=0, state=zstandard.compress(json.dumps(vhosts).encode()))
    user = User(pk=create("User", username="old", password="hash").pk, password="hash")
    create("Pin", user_id=user.pk, kind="view", name="old", path="/brokers/1/failure-groups?text=a")
    session = {
        SESSION_KEY: str(user.pk),
        BACKEND_SESSION_KEY: "dashboard.sso.backend.SsoBackend",
        HASH_SESSION_KEY: user.get_session_auth_hash(),
    }
    expiry = clock.now() + timedelta(days=14)
    create("Session", session_key="o" * 32, session_data=SessionStore().encode(session), expire_date=expiry)
    assert is_in_database_files(TEXT)


def store_messages(create, models, broker) -> None:
    for body in BODIES * 2:
        plain = {
            "plain_exchange": b"x",
            "plain_routing_key": b"k",
            "plain_properties": TEXT.encode(),
            "plain_body": body,
        }
        columns = {"vhost": "/", "queue": "dead", "archived_ms": 1, "size": len(body), "digest": body[:16]}
        create("ArchivedMessage", broker=broker, note=SENT_NOTE * (body == BODIES[1]), **plain, **columns)
    rows = models["ArchivedMessage"].objects.filter(broker=broker).order_by("pk")
    rows.filter(pk__gte=rows[len(BODIES)].pk).update(place="replayed", plain_body=b"")

    job = create(
        "Job", kind="replay", title="old", broker=broker, params={"is_edited": True}, state="done", created_ms=0
    )
    rows.filter(pk=rows[2].pk).update(place="leaving", job=job)
    create("JobAttachment", job=job, data=msgspec.msgpack.encode(EDIT))
    create("Job", kind="replay", title="paused", params={}, state="paused", created_ms=0)
    start = [b"digest", b"x", b"key", 1, False, None, 0]
    entries = [
        [*start, b"of 1.1", ledger.REDELIVERED_NOTE],
        [*start, b"of 1.2", SENT_NOTE],
        [*start, b"masked", "", b"", b"", b"masked", 7, b"publish", 0, b"body", b"of 1.3", False, 5, "", b"sent"],
    ]
    outcomes = bytes([ledger.MessageOutcome.DOUBT] * 2 + [ledger.MessageOutcome.SENT])
    create("LedgerBatch", job=job, number=0, written_ms=0, entries=msgspec.msgpack.encode(entries), outcomes=outcomes)


def store_selections(create, broker) -> None:
    for name, pattern, stored in (("all", "", None), ("list", "label (1234)", LABELED), ("edited", "c", LABELED)):
        fields = {"measure": "ready", "kind": "queue", "above": 1, "changed_ms": 0}
        create("Rule", name=f"old {name}", object=pattern, stored_selection=stored, **fields)
    patterns = [{"name": "pay"}, {"vhost": "/", "name": "label (1234)"}]
    create("Team", name="old", notify=["team"], queues=patterns, stored_selections={"label (1234)": LABELED})
    rule = create("AutoScanRule", broker=broker, queue="label (1234)", stored_selection=LABELED)
    for queue, rule_id in (("kept", rule.pk), ("orphan", rule.pk + 1)):
        create("CollectedQueue", broker=broker, rule_id=rule_id, vhost="/", queue=queue, confirmed_ms=0)


def store_problems(create, broker) -> None:
    create("Check", broker=broker, source="advice", checked_ms=5, state=b"state")
    create("NewestOnly", broker=broker, vhost="/", name="latest", at_ms=1)
    create("Silence", reason="old", fault="failing", created_ms=0, starts_ms=0, ends_ms=clock.now_ms() + clock.DAY_MS)
    for name, detail in (("losing", "40% are lost (no dead-letter exchange)."), ("failing", "All are dead-lettered.")):
        problem = {"kind": "queue", "vhost": "/", "name": name, "code": "failing", "key": name.ljust(20, "0")}
        state = {"source": "health", "severity": "critical", "started_ms": 1, "acknowledged_ms": 2}
        create("Occurrence", broker=broker, detail=detail, **problem, **state)


def migrate_until_killed() -> None:
    """Convert one message at a time, and die in the transaction of the third, after writing its segment."""
    migration = import_module("brokers.messages.migrations.0043_encrypt_archive")
    write = migration.write_segment
    numbers = count(1)

    def write_and_die(*arguments) -> None:
        write(*arguments)
        if next(numbers) == 3:
            os.kill(os.getpid(), signal.SIGKILL)

    migration.SEGMENT_MESSAGES = 1
    migration.write_segment = write_and_die
    run("prepare")


def migrate_store_until_killed() -> None:
    """Die while moving a peek, after its first segments."""
    tables = import_module("brokers.messages.migrations.0048_move_into_one_store").Tables
    write = tables.write_segment
    numbers = count(1)

    def write_and_die(*arguments, **values):
        segment = write(*arguments, **values)
        if next(numbers) == 2:
            os.kill(os.getpid(), signal.SIGKILL)
        return segment

    tables.write_segment = write_and_die
    run("prepare")


def check_converted_rows() -> None:
    broker = Broker.objects.get(name="old")
    check_messages(broker)
    check_selections(broker)
    check_problems(broker)
    check_converted_problems()
    assert {channel.name for channel in Channel.objects.filter(fallback=True)} == {"api", "disabled", "rules only"}
    if connection.vendor == "sqlite":
        assert Silence.objects.create(created_ms=0, starts_ms=0, ends_ms=0).pk > DELETED_ID
    assert broker.events.get().title == "old is reachable again after 9 s."
    assert not PollState.objects.get(broker=broker).capabilities
    active = decode_evaluation_state(bytes(Watch.objects.get(broker=broker).memory))[1, 2]
    assert (active.slots.tolist(), str(active.value.tolist()), active.missing.tolist()) == ([0], "[nan]", [0])
    state = deserialize_state(Baseline.objects.get(broker=broker).state)
    assert (state["of 1.1"].objects, state["of 1.3"].objects) == ({}, {"queue": {"orders": {}}})
    assert Pin.objects.get(name="old").path == "/brokers/1/dead-letters?group_text=a"
    assert get_user(SimpleNamespace(session=SessionStore("o" * 32))).username == "old"
    assert [session.key for session in list_active_sessions(User.objects.get(username="old"))] == ["o" * 32]


def check_messages(broker) -> None:
    assert not is_in_database_files(TEXT)
    rows = load_contents(ArchivedMessage.objects.filter(broker=broker).order_by("pk"))
    contents = [(one.exchange, one.routing_key, one.properties, one.body) for one in map(read_content, rows)]
    assert contents == [(b"x", b"k", TEXT.encode(), body) for body in BODIES]
    assert [bytes(row.digest) for row in rows] == [body[:16] for body in BODIES]
    assert [row.doubt for row in rows] == ["", Doubt.SENT, "", "", "", ""]
    assert (rows[2].place, rows[2].note) == ("here", IN_DOUBT)

    job = Job.objects.get(title="old")
    assert load_attachment(job, ReplaySpec(vhost="/", queue="dead", is_edited=True)) == EDIT
    groupings = JobGrouping.objects.filter(job__title__in=("old", "paused"))
    assert list(groupings.values_list("job__title", "version", "mapping")) == [("paused", 5, None)]
    first, second, third = (line.entry for line in ledger.iter_logged_messages(job.pk))
    assert (first.repeat, second.repeat) == (ledger.Repeat.REDELIVERED, ledger.Repeat.HANDLED_EARLIER)
    assert (first.doubt, second.doubt) == ("", Doubt.SENT)
    later_fields = {"publish_id": b"publish", "body_id": b"body", "ttl_ms": 5, "sent_body": b"sent"}
    assert third == ledger.Entry(b"digest", b"x", b"key", 1, False, None, message_id=b"of 1.3", **later_fields)


def check_selections(broker) -> None:
    rules = {rule.name: rule.selection for rule in Rule.objects.filter(name__startswith="old ")}
    assert rules == {"old all": EVERYTHING, "old list": SELECTION, "old edited": NameSelection(("c",))}
    patterns = [(one.vhost, one.selection) for one in list_team_patterns(Team.objects.get())]
    assert patterns == [("", NameSelection(("pay",))), ("/", SELECTION)]
    assert AutoScanRule.objects.get(broker=broker).selection == SELECTION
    assert [row.queue for row in CollectedQueue.objects.filter(broker=broker)] == ["kept"]


def check_problems(broker) -> None:
    records = {record.detector: record for record in DetectorRecord.objects.filter(broker=broker)}
    assert (bytes(records["advice"].state), records["advice"].first_checked_ms) == (b"state", 5)
    assert len(load_findings(broker.pk, "failing", records["failing"].revision)) == 2
    [finding] = load_findings(broker.pk, "discards", records["discards"].revision)
    loss = Occurrence.objects.get(key=finding.get_identity(broker.pk).key)
    assert (loss.name, loss.code, loss.acknowledged_ms) == ("losing", "rejects_lost", 2)
    faults = {silence.fault for silence in Silence.objects.filter(reason="old")}
    assert faults == {"failing", "rejects_lost", "delivery_limit_loss"}
    assert list_queues_with_expected_drops(broker.pk) == {("/", "latest")}
