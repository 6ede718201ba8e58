"""Fills the new columns of occurrences, and turns system problems into occurrences without a broker."""

from django.core.management.color import no_style
from django.db import migrations
from django.db.models import F, Max, Q

from brokers.findings.faults import ProblemIdentity

COPIED = (
    *("id", "kind", "severity", "title", "detail", "advice", "error", "started_ms", "missing_ms", "ended_ms"),
    *("acknowledged_ms", "acknowledged_by", "comment"),
)


def fill_columns(apps, schema_editor):
    alias = schema_editor.connection.alias
    occurrences = apps.get_model("problems.Occurrence").objects.using(alias)
    detected = apps.get_model("alerts.Recipient").objects.using(alias).filter(alert=None)
    occurrences.update(since_ms=F("started_ms"), detected_ms=F("started_ms"))
    occurrences.exclude(source="alert").update(symptom=F("title"))
    is_recommendation = (
        Q(severity="notice")
        | (Q(source="advice") & ~Q(severity="critical"))
        | (Q(source="permissions") & ~Q(code__endswith="_after_change"))
    )
    recommendations = occurrences.filter(is_recommendation).exclude(source="alert")
    recommendations.exclude(key__in=detected.values("problem_key")).update(needs_action=False)
    # Only its recipients know when a backlog's current symptom was detected.
    current = detected.filter(closed_ms=None, ended_ms=None, kind="queue").order_by("-pk")
    for key, title, began_ms in current.values_list("problem_key", "title", "began_ms"):
        occurrences.filter(key=key, ended_ms=None, code="backlog").update(symptom=title, detected_ms=began_ms)


def move_system_problems(apps, schema_editor):
    """They keep their IDs, which the API and webhooks show. Nothing refers to the ID of an occurrence."""
    connection = schema_editor.connection
    model = apps.get_model("problems.Occurrence")
    occurrences = model.objects.using(connection.alias)
    problems = apps.get_model("problems.SystemProblem").objects.using(connection.alias)
    highest = max(rows.aggregate(pk=Max("pk", default=0))["pk"] for rows in (occurrences, problems))
    occurrences.filter(pk__in=problems.values("pk")).update(id=F("id") + highest)
    for old in problems:
        code = "low" if (old.kind, old.subject) == ("disk", "filling") else old.subject
        occurrences.create(
            **{name: getattr(old, name) for name in COPIED},
            key=ProblemIdentity(0, old.kind, "", "", code).key,
            code=code,
            source="system",
            label=old.name,
            symptom=old.title,
            since_ms=old.started_ms,
            detected_ms=old.found_ms,
            needs_action=not old.pending,
            acknowledged_severity=old.severity if old.acknowledged_ms else "",
        )
    for statement in connection.ops.sequence_reset_sql(no_style(), [model]):
        schema_editor.execute(statement)


class Migration(migrations.Migration):
    dependencies = [("problems", "0012_one_problem"), ("alerts", "0025_convert_evaluation_states")]

    operations = [migrations.RunPython(fill_columns), migrations.RunPython(move_system_problems)]
