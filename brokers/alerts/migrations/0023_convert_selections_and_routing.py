"""Stores each selection in one column, and makes each channel's routing independent of how it was added."""

from django.db import migrations
from django.db.models import F


def convert_selection(pattern, stored):
    """If 1.1 has changed the pattern since `stored` was written, the pattern wins."""
    if not stored or stored.get("label") != pattern:
        return {"include": [pattern]} if pattern else {}
    return {name: stored[name] for name in ("include", "exclude", "work_queues_only") if stored[name]}


def convert_selections(apps, schema_editor):
    for name in ("Rule", "Silence"):
        rows = apps.get_model("alerts", name).objects.using(schema_editor.connection.alias)
        for pk, pattern, stored in list(rows.values_list("pk", "object", "stored_selection")):
            rows.filter(pk=pk).update(stored_selection=convert_selection(pattern, stored))


def end_weekly_silences(apps, schema_editor):
    """1.2 ended a weekly silence by changing only its end."""
    silences = apps.get_model("alerts.Silence").objects.using(schema_editor.connection.alias)
    silences.exclude(renews_ms=F("ends_ms")).update(renews_ms=None)


def limit_thresholds(apps, schema_editor):
    """A rule with a larger threshold could no longer be saved. No metric comes near either number."""
    rules = apps.get_model("alerts.Rule").objects.using(schema_editor.connection.alias)
    for name in ("above", "below", "clear"):
        rules.filter(**{f"{name}__gt": 2.0**64}).update(**{name: 1e18})
        rules.filter(**{f"{name}__lt": -(2.0**64)}).update(**{name: -1e18})


def add_incident_keys(apps, schema_editor):
    """A notification that 0.1 queued has no key for its incident."""
    notifications = apps.get_model("alerts.Notification").objects.using(schema_editor.connection.alias)
    for row in notifications.exclude(next_try_ms=None).filter(message__has_key="rule"):
        message = row.message
        if message["rule"] and not message.get("incidents") and not message.get("still"):
            incidents = [f"{message['rule']} on {message.get('broker', '')}"]
            notifications.filter(pk=row.pk).update(message=message | {"incidents": incidents})


def make_stand_ins_fallbacks(apps, schema_editor):
    """A channel from the API or from before 1.3 got the detected problems while there was no fallback channel."""
    alias = schema_editor.connection.alias
    channels = apps.get_model("alerts.Channel").objects.using(alias)
    notified = channels.filter(problems=True)
    if notified.filter(enabled=True, fallback=True).exists():
        return
    stand_ins = notified.filter(explicit_routing=False)
    if channels.filter(explicit_routing=False).count() > 1:
        teams = apps.get_model("teams.Team").objects.using(alias)
        reserved = {name for team in teams for name in (*team.notify, *team.escalate_to)}
        reserved.update(*apps.get_model("alerts.Rule").objects.using(alias).values_list("escalate_to", flat=True))
        stand_ins = stand_ins.exclude(name__in=reserved)
    stand_ins.update(fallback=True)


class Migration(migrations.Migration):
    dependencies = [("alerts", "0022_explicit_routing"), ("teams", "0005_name_selections")]

    operations = [
        migrations.RunPython(convert_selections, migrations.RunPython.noop),
        migrations.RunPython(end_weekly_silences, migrations.RunPython.noop),
        migrations.RunPython(limit_thresholds, migrations.RunPython.noop),
        migrations.RunPython(add_incident_keys, migrations.RunPython.noop),
        migrations.RunPython(make_stand_ins_fallbacks, migrations.RunPython.noop),
    ]
