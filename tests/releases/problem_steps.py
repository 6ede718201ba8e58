"""Stores 1.3's problems, acknowledgments and five kinds of silence, and reads them after the migrations."""

from datetime import timedelta

from brokers.alerts.models import Alert
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.findings.faults import ProblemIdentity
from brokers.findings.models import Occurrence
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import BrokerSilences, get_active_silences
from brokers.findings.system import list_system_problems
from brokers.messages.models import FailureGroup
from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.registry.models import Broker
from dashboard.access.queries.findings import split_open_and_accepted_findings
from dashboard.alerts.api.schemas import serialize_alert

# Two tables each have a row with this ID.
SHARED_ID = 900
RISK = AccessFinding("glob", Severity.WARNING, "It is a glob.", "shipping", "mail", "write", "welcome*")
ALMOST_ALWAYS = {"days": ["mon", "tue", "wed", "thu", "fri", "sat", "sun"], "start_time": "00:00", "end_time": "23:59"}


def store_old_problems(create) -> None:
    broker, other = create("Broker", name="eu[1]*"), create("Broker", name="eu1")
    store_silences(create, broker, other)
    rule = create("Rule", name="Backlog", measure="ready", kind="queue", above=1, changed_ms=0)
    for slot, (name, ended_ms, is_recorded) in enumerate((("open", None, True), ("expired", 30, False))):
        fault = ProblemIdentity(broker.pk, "queue", "/", name, "backlog")
        if is_recorded:
            shown = {"source": "alert", "severity": "warning", "title": rule.name, "started_ms": 10}
            create("Occurrence", pk=SHARED_ID, key=fault.key, **fault._asdict(), **shown)
        place = {"broker": broker, "kind": "queue", "vhost": "/", "object": name, "slot": slot}
        state = {"state": "ended" if ended_ms else "firing", "severity": "warning", "ended_ms": ended_ms}
        given = {"acknowledged_ms": 20, "acknowledged_by": "ada", "comment": f"On {name}"}
        create("Alert", rule=rule, began_ms=10, fired_ms=10, **place, **state, **given)
    shown = {"name": "Data disk", "severity": "warning", "title": "Filling", "started_ms": 1, "found_ms": 2}
    create("SystemProblem", pk=SHARED_ID, kind="disk", subject="filling", acknowledged_ms=3, **shown)
    create("SystemProblem", pk=SHARED_ID + 1, kind="stall", subject="worker", pending=True, **shown)


def store_silences(create, broker, other) -> None:
    now_ms = clock.now_ms()
    period = {"created_ms": 0, "starts_ms": 0, "ends_ms": now_ms + DAY_MS}
    create("Silence", pk=SHARED_ID, reason="vhost", broker="eu[[]1][*]", vhost="a[*]", **period)
    create("Silence", reason="names", broker="eu1", names=["x", "y"], fault="backlog", **period)
    create("Silence", reason="removed broker", broker="gone", **period)
    weekly = {"weekly": ALMOST_ALWAYS | {"time_zone": "UTC"}, "renews_ms": 5, "ends_ms": 5}
    create("Silence", reason="weekly", object="night.*", **period | weekly)
    fault = {"kind": "queue", "vhost": "/", "name": "cache", "code": "expiring", "severity": "warning"}
    create("Expectation", pk=SHARED_ID, broker=broker, origin="user", who="ada", at_ms=7, up_to=40, **fault)
    key = {name: getattr(RISK, name) for name in ("code", "user", "vhost", "permission", "expression", "names_digest")}
    create("AcceptedRisk", broker=broker, accepted_at=clock.now(), until=clock.now() + timedelta(days=1), **key)
    for key, is_silenced in (("muted", True), ("loud", False)):
        create("FailureGroup", broker=broker, vhost="/", queue="dead", key=key, read_ms=1, silenced=is_silenced)


def check_converted_problems() -> None:
    broker, other = Broker.objects.get(name="eu[1]*"), Broker.objects.get(name="eu1")
    check_silences(broker, other)
    alerts = [serialize_alert(one, 0) for one in Alert.objects.filter(broker=broker).order_by("slot")]
    assert [(one.acknowledged_by, one.comment) for one in alerts] == [("ada", "On open"), ("ada", "On expired")]
    assert Occurrence.objects.get(broker=broker, ended_ms=None).acknowledged_severity == "warning"
    [disk] = [one for one in list_system_problems() if one.title == "Filling"]
    assert (disk.pk, disk.code, disk.label, disk.acknowledged_ms) == (SHARED_ID, "low", "Data disk", 3)
    assert Occurrence.objects.create(key="new", started_ms=1, since_ms=1).pk > SHARED_ID + 1


def check_silences(broker, other) -> None:
    noon_ms = clock.now_ms() // DAY_MS * DAY_MS + DAY_MS // 2
    active = [one for one in get_active_silences(noon_ms) if one.reason != "old"]

    def list_reasons(own, vhost, name, code="backlog"):
        fault = ProblemIdentity(own.pk, "queue", vhost, name, code)
        return [one.reason for one in BrokerSilences(active, own).find_silences_for_problem(fault)]

    assert Silence.objects.get(pk=SHARED_ID).reason == "vhost"
    assert [list_reasons(own, vhost, "q") for own, vhost in ((broker, "a*"), (broker, "ab"), (other, "a*"))] == [
        ["vhost"],
        [],
        [],
    ]
    assert [list_reasons(other, "/", *fault) for fault in (("x",), ("z",), ("x", "failing"))] == [["names"], [], []]
    assert list_reasons(broker, "/", "night.import") == ["weekly"]
    [expected] = load_expectations(broker.pk).rows.values()
    assert (expected.target, expected.up_to, expected.created_by) == (("queue", "/", "cache", "expiring"), 40, "ada")
    assert [len(split_open_and_accepted_findings(own, [RISK])[1]) for own in (broker, other)] == [1, 0]
    assert [group.key for group in FailureGroup.objects.filter(broker=broker) if group.silenced] == ["muted"]
