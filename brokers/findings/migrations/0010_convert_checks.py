"""Carries over what 1.0 or 1.1 had found, so that the upgrade neither resolves nor repeats a problem."""

import hashlib
import secrets
import zlib

import msgspec
from django.db import migrations
from django.db.models import Q

from brokers.core import clock

AFTER_CHANGE = Q(code__endswith="_after_change")
HEALTH_CODES = {
    "consumers": ["backlog"],
    "disk": ["disk"],
    "failing": ["failing", "redelivery_loop", "expiring"],
    "flow_probe": ["probe_failed"],
    "discards": ["losing_messages", "rejects_lost", "delivery_limit_loss"],
    "management_url": ["address_unreachable"],
    "memory": ["memory"],
    "node_down": ["node_down"],
    "node_limits": ["file_descriptors", "processes"],
    "partition": ["partition"],
    "queue_down": ["queue_down"],
    "stuck_consumers": ["stuck_consumer"],
}
# The open problems, by the detector that reports them now.
PROBLEMS = {
    **{name: Q(source="health", code__in=codes) for name, codes in HEALTH_CODES.items()},
    "advice": Q(source="advice"),
    "failure_groups": Q(code__startswith="failure."),
    "limits": Q(code__in=["connection_leak", "channel_leak"]),
    "narrowing": Q(source="permissions") & AFTER_CHANGE,
    "permissions": Q(source="permissions") & ~AFTER_CHANGE,
    "stopped_scans": Q(code="scans_stopped"),
    "timeouts": Q(code="consumer_timeout"),
    "unroutable": Q(code="unroutable"),
}
# Those releases reported both as a critical "Failing", or as advice whose code is a hash.
LOSS_CODES = ("rejects_lost", "delivery_limit_loss")
LOSS_ADVICE = "Dead letters are being lost"


def convert(apps, schema_editor):
    def get_rows(model):
        return apps.get_model(model).objects.using(schema_editor.connection.alias)

    records = get_rows("problems.DetectorRecord")
    brokers = get_rows("registry.Broker")
    if not records.exists() and get_rows("problems.Check").exists():
        copy_loss_silences(get_rows("alerts.Silence"))
    records.exclude(broker__in=brokers).delete()
    for broker_id in list(brokers.exclude(pk__in=records.values("broker")).values_list("pk", flat=True)):
        occurrences = get_rows("problems.Occurrence").filter(broker_id=broker_id, ended_ms=None, missing_ms=None)
        copy_losses(occurrences, get_rows("alerts.Recipient"))
        for check in get_rows("problems.Check").filter(broker_id=broker_id):
            records.create(
                broker_id=broker_id,
                detector="tracking" if check.source == "health" else check.source,
                state=check.state,
                checked_ms=check.checked_ms,
                first_checked_ms=check.checked_ms,
            )
        for name, condition in PROBLEMS.items():
            if findings := [build_finding(row, name) for row in occurrences.filter(condition)]:
                values = {"findings": zlib.compress(msgspec.msgpack.encode(findings)), "revision": secrets.randbits(62) + 1}
                records.update_or_create(values, broker_id=broker_id, detector=name)


def build_finding(row, detector):
    copied = ("code", "kind", "vhost", "name", "severity", "title", "detail", "advice", "links", "queues", "caused_by")
    is_failure_group = row.code.startswith("failure.")
    return {name: getattr(row, name) for name in copied} | {
        "since_ms": row.started_ms,
        "source_queue": row.queues[0][1] if row.queues and is_failure_group else "",
        "detector": detector,
    }


def copy_loss_silences(silences):
    for silence in list(silences.filter(Q(fault="failing") | Q(title__contains=LOSS_ADVICE), ends_ms__gt=clock.now_ms())):
        for code in LOSS_CODES:
            silence.pk = None
            silence.fault = code
            silence.save()


def copy_losses(occurrences, recipients):
    """Give a loss that is going on its own problem, which is already notified and acknowledged."""
    for row in list(occurrences.filter(code="failing", kind="queue", severity="critical", detail__contains="lost (")):
        old_key = row.key
        row.pk = None
        row.code = "delivery_limit_loss" if "delivery limit" in row.detail else "rejects_lost"
        identity = "\0".join((str(row.broker_id), row.kind, row.vhost, row.name, row.code))
        row.key = hashlib.sha256(identity.encode(errors="replace")).hexdigest()[: len(old_key)]
        row.acknowledged_scope = "problem" if row.acknowledged_ms else ""
        row.save()
        recipients.filter(problem_key=old_key, alert=None, closed_ms=None).update(problem_key=row.key, is_loss=True)


class Migration(migrations.Migration):
    dependencies = [("problems", "0009_reason_codes"), ("alerts", "0023_convert_selections_and_routing")]

    operations = [migrations.RunPython(convert, migrations.RunPython.noop)]
