"""Moves expectations, accepted risks and the silences of failure groups into the table of silences."""

from fnmatch import fnmatchcase
from itertools import count

from django.core.management.color import no_style
from django.db import migrations
from django.db.models import F, Max

from brokers.core.units.patterns import unescape_glob
from brokers.findings.faults import build_problem_code_for_permission_issue

NO_END_MS = 2**62
COPIED = (
    *("broker_id", "kind", "vhost", "name", "origin", "reason", "recurring", "up_to", "title", "severity", "level"),
    *("unit", "may_be_intended", "event_ms", "exceeded_ms", "exceeded_reason", "crossed_ms", "missing_ms", "version"),
)
RISK_KEY = ("code", "user", "vhost", "permission", "expression", "names_digest")
TITLES = {
    "administrators": "Many administrators",
    "connections_unknown": "Connections not checked",
    "everything": "Full permissions",
    "glob": "Wildcards",
    "guest": "Default user",
    "half_anchored": "Partly anchored",
    "invalid": "Invalid expressions",
    "matches_nothing": "Patterns that match nothing",
    "mistyped": "Mistyped patterns",
    "no_access": "Users without access",
    "other_exchanges": "Access to other exchanges",
    "other_queues": "Access to other queues",
    "reverted": "Reverted changes",
    "revoked_access": "Revoked but connected",
    "shared_account": "Shared users",
    "topic_mistyped": "Mistyped topic patterns",
    "topic_slash": "Slashes in topics",
    "unanchored": "Not anchored",
    "unseen_user": "Users not seen",
    "unused_permission": "Unused permissions",
    "unused_user": "Unused users",
    "unused_vhost": "Unused vhost access",
    "upgrade": "Upgrade risks",
    "watcher": "Monitoring gaps",
}


def convert_timed_silences(silences, brokers):
    """A broker and a vhost were patterns for exactly one name."""
    silences.exclude(renews_ms=None).update(starts_ms=F("created_ms"), ends_ms=NO_END_MS)
    for silence in silences.all():
        broker = next((one for one in brokers if fnmatchcase(one.name, silence.broker_pattern)), None)
        if silence.broker_pattern and broker is None:
            silence.delete()  # its broker was removed
            continue
        silence.broker = broker
        silence.vhost = unescape_glob(silence.vhost) or silence.vhost
        silence.save()


def move_expectations(silences, expectations):
    """An expectation keeps its ID unless a silence has it. A new ID was never that of another expectation."""
    taken = set(silences.values_list("pk", flat=True))
    free = count(1 + max(rows.aggregate(pk=Max("pk", default=0))["pk"] for rows in (silences, expectations)))
    rows = [
        silences.model(
            **{name: getattr(old, name) for name in COPIED},
            pk=next(free) if old.pk in taken else old.pk,
            until="worse",
            fault=old.code,
            created_by=old.who,
            created_ms=old.at_ms,
        )
        for old in expectations.order_by("pk")
    ]
    silences.bulk_create(rows, batch_size=500)


def move_risks(silences, risks):
    rows = [
        silences.model(
            origin="risk",
            broker_id=risk.broker_id,
            vhost=risk.vhost,
            name=risk.user,
            fault=build_problem_code_for_permission_issue([getattr(risk, name) for name in RISK_KEY]),
            title=TITLES.get(risk.code, risk.code) + (f" ({risk.permission} {risk.expression})" if risk.expression else ""),
            reason=risk.reason,
            created_by=risk.accepted_by,
            created_ms=round(risk.accepted_at.timestamp() * 1000),
            ends_ms=round(risk.until.timestamp() * 1000),
        )
        for risk in risks.order_by("pk")
    ]
    silences.bulk_create(rows, batch_size=500)


def move_group_silences(silences, groups):
    for group in groups.filter(silenced=True).order_by("pk"):
        event = group.events.filter(kind="silenced").order_by("pk").last()
        group.silence = silences.create(
            until="undone",
            title="Failure group",
            broker_id=group.broker_id,
            vhost=group.vhost,
            kind="queue",
            name=group.queue,
            created_by=event.by_whom if event else "",
            created_ms=event.at_ms if event else group.read_ms,
        )
        group.save(update_fields=["silence"])


def move(apps, schema_editor):
    connection = schema_editor.connection

    def select(model):
        return apps.get_model(model).objects.using(connection.alias)

    silences = select("health.Silence")
    convert_timed_silences(silences, list(select("registry.Broker")))
    move_expectations(silences, select("health.Expectation"))
    for statement in connection.ops.sequence_reset_sql(no_style(), [silences.model]):
        schema_editor.execute(statement)
    move_risks(silences, select("access.AcceptedRisk"))
    move_group_silences(silences, select("letters.FailureGroup"))


class Migration(migrations.Migration):
    dependencies = [
        ("health", "0005_one_silence"),
        ("letters", "0051_group_silence"),
        ("access", "0009_plan_connection_check"),
    ]

    operations = [migrations.RunPython(move)]
