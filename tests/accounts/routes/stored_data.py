"""One stored object of every kind that a URL can name. Everything in the vhost `theirs` contains `classified`."""

import json
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from allauth.mfa.models import Authenticator

from brokers.access.analysis.all_findings import compute_all_security_findings
from brokers.access.analysis.fixes import KEY
from brokers.access.analysis.index import PermissionIndex
from brokers.access.definitions import fetch_users_and_permissions
from brokers.access.plans.edits import Edit
from brokers.access.plans.plan_storage import create_access_plan
from brokers.access.reviews.lifecycle import NewReview, start_review
from brokers.access.trials.lifecycle import start_trial
from brokers.core.clock import HOUR_MS, now_ms
from brokers.findings.models import Occurrence
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import create_silence
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.jobs.models import Job, JobState
from brokers.messages.content.models import BodySchema, DecodingRule, FailureMapping, MaskingRule
from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.messages.ledger import ledger
from brokers.messages.models import ArchivedMessage, Reason
from brokers.messages.models.archive import Place
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.store.segments import write_segments
from brokers.messages.store.storage import insert_messages
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import NONE, edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.teams.models import Team
from brokers.timeline.annotations.models import Annotation
from dashboard.access.actions.reviews import close_review
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.invitations import create_invitation
from dashboard.accounts.models import AuditEntry, Pin, Role, User
from dashboard.accounts.sessions import list_active_sessions
from dashboard.accounts.sso.models import GroupMapping
from dashboard.accounts.tokens import create_token
from dashboard.accounts.undo_log import UndoStep, encrypt_undo_steps
from dashboard.connections.queries.reading import CONNECTED
from dashboard.dashboards.models import Dashboard
from dashboard.problems.expectation_forms import ExpectForm
from dashboard.problems.queries.filters import compute_group_id
from dashboard.problems.queries.open_problems import list_open_problems
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.support import fire_alert
from tests.support.builders import EVERYTHING, SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.messages.archive import make_deliveries
from tests.support.messages.dead_letters import enqueue_replay
from tests.support.messages.scans import scan_queue, update_indexes
from tests.support.simulated.cluster import SimulatedCluster, SimulatedNode
from tests.support.warren.detectors import detect_problems
from tests.support.warren.pages import signed_in

VHOST, QUEUE, EXCHANGE, USER = "theirs", "classified-queue", "classified-exchange", "classified-user"
NODE = "classified-node@localhost"
COUNT = 7_654_321
_PATTERNS = dict.fromkeys(("configure", "write", "read"), ".*")
_RUNNING = {"vhost": VHOST, "node": NODE, "state": "running"}
_TO_QUEUE = {"destination": QUEUE, "destination_type": "queue", "properties_key": "%23"}
_LISTS = {
    "vhosts": [{"name": VHOST, "tracing": True}, {"name": "mine"}],
    "users": [{"name": name, "tags": ""} for name in (USER, "classified-revoked", "app")],
    "permissions": [{"user": USER, "vhost": VHOST, **_PATTERNS}, {"user": "app", "vhost": "mine", **_PATTERNS}],
    "queues": [{"name": QUEUE, "type": "classic", "durable": True, "arguments": {}, "messages": COUNT, **_RUNNING}],
    "exchanges": [
        {"vhost": VHOST, "name": EXCHANGE, "type": "topic", "durable": True, "auto_delete": False, "arguments": {}}
    ],
    "bindings": [{"vhost": VHOST, "source": EXCHANGE, "routing_key": "#", "arguments": {}, **_TO_QUEUE}],
    "policies": [{"vhost": VHOST, "name": "classified-policy", "pattern": "^x", "definition": {"max-length": COUNT}}],
    "connections": [{"name": "classified-connection", "user": "classified-revoked", **_RUNNING}],
    "shovels": [{"name": "classified-shovel", "type": "dynamic", **_RUNNING}],
    **{name: [] for name in ("topic-permissions", "vhost-limits", "operator-policies", "consumers", "parameters")},
}


class Cluster(SimulatedCluster):
    """Serves `_LISTS` through the management API, whole, by vhost and by name."""

    def _build_api_response(self, segments: list[str], node: SimulatedNode) -> Any:
        match segments:
            case ["definitions", *_]:
                return _LISTS
            case ["connections", "username", _]:
                return _LISTS["connections"]
            case ["connections" | "vhosts" | "users" as kind, name]:
                return next((one for one in _LISTS[kind] if one["name"] == name), None)
            case [kind] if kind in _LISTS:
                return _LISTS[kind]
            case [kind, vhost] | ["vhosts", vhost, kind] | ["queues", vhost, _, kind] if kind in _LISTS:
                return [one for one in _LISTS[kind] if one["vhost"] == vhost]
            case [kind, vhost, name]:
                return next(
                    (one for one in _LISTS.get(kind, ()) if (one["vhost"], one.get("name")) == (vhost, name)), None
                )
        return super()._build_api_response(segments, node) if len(segments) == 1 else None


def store_everything(cluster: Cluster, closed_port: int, administrator: User) -> dict[str, Any]:
    """Return the value of each URL parameter, keyed by the end of the path before it."""
    amqp_urls = f"amqp://127.0.0.1:{closed_port}"
    broker = make_broker("shop", management_url=cluster.url(), amqp_urls=amqp_urls, username="classified-monitor")
    _store_polls(broker)
    return {
        "brokers": broker.pk,
        **dict.fromkeys(("queues", "exchanges", "super-streams"), VHOST),
        "queues/*": QUEUE,
        "exchanges/*": EXCHANGE,
        "super-streams/*": "classified-stream",
        "operations": "queue.purge",
        "rabbitmq": "shop/api/queues",
        "choose-broker": "topology",
        "manual": "index.html",
        "setup": "heartbeat",
        "rules/new": 0,
        "url": cluster.url(),
        "connection": next(iter(CONNECTED.fetch_latest_results([broker])[broker.pk].connections_by_name_hash)),
        **_store_settings(broker, cluster.url()),
        **_store_access(broker),
        **_store_messages(broker),
        **_store_jobs(broker),
        **_store_problems(broker),
        **_store_members(broker, administrator),
    }


def _store_polls(broker: Broker) -> None:
    tables = {
        Kind.QUEUE: [
            snapshot_queue("mine", "orders", ready=7, unacked=0, consumers=0),
            snapshot_queue(VHOST, QUEUE, ready=COUNT, unacked=0, consumers=0),
            snapshot_queue(
                VHOST,
                "classified-stream-0",
                detail=QueueDetail(type="stream", super_stream="classified-stream"),
                ready=0,
            ),
        ],
        Kind.EXCHANGE: [SnapshotObject(VHOST, EXCHANGE, {"published": COUNT})],
        Kind.VHOST: [SnapshotObject("", name, {"ready": 7, "published": 1}, VhostDetail()) for name in ("mine", VHOST)],
        Kind.NODE: [SnapshotObject("", NODE, {"running": 1, "memory_used": COUNT}, NodeDetail())],
    }
    for at_ms in (now_ms() - 5_000, now_ms()):
        # The long interval keeps the poll current during a slow run.
        whole = {"ready": COUNT + 7, "connections": COUNT}
        append_snapshot(broker, tables, whole=whole, at_ms=at_ms, cadence_ms=HOUR_MS)
    BrokerEvent.objects.create(broker=broker, at_ms=now_ms(), kind="x", severity="warning", title="classified")
    PollState.objects.filter(broker=broker).update(unknown={"node.running": "classified"})


def _store_access(broker: Broker) -> dict[str, Any]:
    edit = Edit("set_permissions", USER, VHOST, configure="", write="", read="")
    plan, on_trial = (create_access_plan(broker, (edit,), "ada") for _ in range(2))
    left_open = {"name": "classified-connection", "user": "classified-revoked", "vhost": VHOST, "label": "classified"}
    plan.connection_check = {"at_ms": now_ms(), "still_open": [left_open]}
    plan.save()
    finding = compute_all_security_findings(PermissionIndex(fetch_users_and_permissions(broker), broker=broker))[0]
    review, closed = (start_review(broker, NewReview("classified", VHOST, "ada", None, 30), "ada") for _ in range(2))
    closed.entries.update(decision="keep", comment="classified", decided_by="ada", decided_ms=now_ms())
    close_review(get_command_line_actor(), closed)
    risk = {"origin": "risk", "fault": "permissions.x", "created_ms": now_ms(), "ends_ms": now_ms() + HOUR_MS}
    Silence.objects.create(broker=broker, name=USER, vhost=VHOST, reason="classified", **risk)
    return {
        "plans": plan.pk,
        "plans/*/undo": plan.steps.get().number,
        "trials": start_trial(on_trial, "ada").pk,
        "reviews": review.pk,
        "closed_review": closed.pk,
        "entries": review.entries.get().pk,
        "finding_fields": json.dumps({name: getattr(finding, name) for name in KEY})[1:-1],
    }


def _store_messages(broker: Broker) -> dict[str, Any]:
    failure = edit_properties(NONE, set_headers={b"x-exception-message": Field("S", b"classified failure")})
    message = PeekedMessage(1, RawMessage(b"", b"classified-key", failure, b"classified body"))

    def read_queue(_job: object, _broker: Broker, each: Any) -> SimpleNamespace:
        each(message)
        return SimpleNamespace(
            count=1, archived=0, fewer="", must_archive=False, memory_limit=None, facts=SimpleNamespace(ready=1)
        )

    with patch("brokers.messages.jobs.peek.sources.read_queue", read_queue):
        scan = scan_queue(broker, VHOST, QUEUE)
    archived, copy = (
        insert_messages(broker, VHOST, QUEUE, make_deliveries([b"classified body"]), "ada", place=place)[0]
        for place in (Place.HERE, Place.COPY)
    )
    ArchivedMessage.objects.update(acknowledged=True)
    update_indexes()

    ended = enqueue_replay(broker, VHOST, QUEUE, keeps_undo=True)
    entry = ledger.Entry(
        bytes.fromhex(message.digest), b"", b"classified-key", 15, False, None, message_id=b"classified-id"
    )
    ledger.log_message_batch(ended.pk, 0, [entry], bytes([ledger.MessageOutcome.DOUBT]))
    write_segments(broker.pk, VHOST, QUEUE, Reason.UNDO, [message.raw], job_id=ended.pk, expires_ms=now_ms() + HOUR_MS)
    Job.objects.filter(pk=ended.pk).update(state=JobState.DONE, ended_ms=now_ms(), counts={"doubt": 1})
    return {
        **dict.fromkeys(("archive/messages", "inbox"), archived),
        "copy": copy,
        "digest": message.digest,
        "failure-groups": scan.groups.get().group.key,
        "replays": ended.pk,
    }


def _store_jobs(broker: Broker) -> dict[str, Any]:
    values = {"vhost": VHOST, "name": QUEUE}
    jobs = {
        "imports": ("definitions.import", {"vhost": VHOST, "total": 1, "sees_whole": True}),
        "publish/file": (
            "messages.publish",
            {"vhost": VHOST, "exchange": EXCHANGE, "key": "", "whole": True, "total": 1},
        ),
        "jobs": ("operations.many", {"vhost": VHOST, "operation": "queue.purge", "every": [values]}),
        "load": ("load.run", {"vhost": VHOST, "label": "classified", "number": 1}),
    }
    ids = {
        name: Job.objects.create(kind=kind, broker=broker, title="classified", params=params, created_ms=now_ms()).pk
        for name, (kind, params) in jobs.items()
    }
    entry = AuditEntry.objects.create(
        who="ada", action="queue.delete", broker=broker, vhost=VHOST, subject=QUEUE, outcome="done"
    )
    entry.steps.create(position=0, sealed_undo=encrypt_undo_steps([UndoStep(Step("queue.declare", values))]))
    return ids | {"load-tests": ids["load"], "audit": entry.pk}


def _store_problems(broker: Broker) -> dict[str, Any]:
    rule = make_rule("classified", broker="shop", vhost=VHOST, self_service=True)
    node_rule = make_rule("Memory", measure="memory_alarm", kind="node", note="classified")
    alert = fire_alert(rule, broker, VHOST, QUEUE)
    for one in (alert, fire_alert(node_rule, broker, "", NODE)):
        one.changes.create(at_ms=now_ms(), after="firing")
    fire_alert(make_rule("Loop", measure="redeliver_rate", note="classified"), broker, VHOST, QUEUE)
    detect_problems(broker)
    problems = list_open_problems(EVERYTHING, broker.pk, None, now_ms()).active
    problem = next(one for one in problems if one.finding and one.fault.name == QUEUE)
    place = {"broker": broker, "vhost": VHOST, "at_ms": now_ms()}
    fault = {"kind": "queue", "name": "classified-other", "title": "classified", "fault": "x", "severity": "warning"}
    expected = Silence.objects.create(until="worse", broker=broker, vhost=VHOST, created_ms=now_ms(), **fault)
    note = Annotation.objects.create(text="classified", kind="note", who="ada", **place)
    Annotation.objects.create(text="for all", kind="note", who="ada", **place | {"vhost": None})
    weekly = WeeklyHours(days=["sat"], start_time="22:00", end_time="22:01", time_zone="UTC")
    silence = create_silence(reason="classified", by_whom="ada", broker=broker, vhost=VHOST, weekly=weekly)
    system = Occurrence.objects.create(
        kind="disk", severity="warning", title="classified", started_ms=1, since_ms=1, source="system"
    )
    return {
        "problems": problem.fault.key,
        "seen": ExpectForm(EVERYTHING, problem, None).fault,
        "incidents": problem.incident.key,
        "groups": compute_group_id(problem),
        "expectations": expected.pk,
        **dict.fromkeys(("notes", "annotations"), note.pk),
        **dict.fromkeys(("problems/system", "system/problems"), system.pk),
        "alerts": alert.pk,
        "alerts/rules": rule.pk,
        "node_rule": node_rule.pk,
        "silences": silence.pk,
    }


def _store_members(broker: Broker, administrator: User) -> dict[str, Any]:
    member = make_user("classified-member", (Role.OPERATOR, broker, VHOST))
    signed_in(member)
    factor = Authenticator.objects.create(user=administrator, type="webauthn", data={"name": "classified"})
    mapping = GroupMapping.objects.create(group="classified", role=Role.VIEWER, broker=broker, vhost_pattern=VHOST)
    return {
        **dict.fromkeys(("members", "users"), member.pk),
        "grants": member.grants.get().pk,
        "tokens": create_token(member, "classified")[1].pk,
        "sessions": list_active_sessions(member)[0].id,
        "invitation": create_invitation(User.objects.create_user("invited")),
        "service": User.objects.create_user("classified-service", kind=User.Kind.SERVICE).pk,
        "sso/mappings": mapping.pk,
        "account/tokens": create_token(administrator, "classified")[1].pk,
        "second-factor": factor.pk,
        "pins": Pin.objects.create(user=administrator, kind="queue", broker=broker, vhost=VHOST, name=QUEUE).pk,
    }


def _store_settings(broker: Broker, url: str) -> dict[str, Any]:
    series = f"s=ready:queue:{broker.pk}:mine:orders&s=drop_rate:exchange:{broker.pk}:{VHOST}:{EXCHANGE}"
    panel = {"id": "1", "title": "", "author": None, "chart": f"{series}&top=3:ready:max:queue:{broker.pk}"}
    queue = "classified-other"
    rule = AutoScanRule.objects.create(
        broker=broker, vhost=VHOST, stored_selection={"include": [queue]}, mode="collect"
    )
    collected = CollectedQueue.objects.create(broker=broker, rule=rule, vhost=VHOST, queue=queue, shorter_ttl_ms=1)
    decoding = DecodingRule.objects.create(match="queue", pattern="classified", format="cbor")
    return {
        "dashboards": Dashboard.objects.create(name="Wall", shared=True, stored_panels=[panel]).pk,
        "panels": panel["id"],
        "teams": Team.objects.create(name="classified").pk,
        **dict.fromkeys(("channels", "notifications"), make_webhook("classified", url).pk),
        **dict.fromkeys(("automatic-scans", "automatic-scans/rules"), rule.pk),
        "collected-queues": collected.pk,
        **dict.fromkeys(("masking", "masking-rules"), MaskingRule.objects.create(kind="field", pattern="pin").pk),
        **dict.fromkeys(("decoding/rules", "decoding-rules"), decoding.pk),
        "schemas": BodySchema.objects.create(name="classified", format="protobuf", content=b"").pk,
        "decoding/mappings": FailureMapping.objects.create(pattern="classified", error="header:x").pk,
    }
