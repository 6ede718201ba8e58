"""Copies each alert's notification state to one row per channel, so that nothing is sent twice or never resolved."""

from bisect import bisect_left, bisect_right
from operator import itemgetter

from django.db import migrations
from django.db.models import TextField, Value
from django.db.models.fields.json import KT
from django.db.models.functions import Concat


def create_recipients(apps, schema_editor):
    alias = schema_editor.connection.alias
    alerts, channels, notifications, recipients = (
        apps.get_model("alerts", name).objects.using(alias) for name in ("Alert", "Channel", "Notification", "Recipient")
    )
    group_name = Concat(Value("rule:"), "rule_id", Value(":"), "broker_id", Value(":"), "team_id", output_field=TextField())
    notifications.exclude(rule=None).exclude(broker=None).update(group=group_name)
    escalations = dict(apps.get_model("teams", "Team").objects.using(alias).values_list("pk", "escalate_to"))
    channel_ids, notified = dict(channels.values_list("name", "pk")), alerts.exclude(told_ms=None)
    for group in list(notified.order_by().values("rule_id", "broker_id", "team_id").distinct()):
        fields = (KT(f"message__{name}") for name in ("escalated", "incidents__0", "rule", "broker"))
        firing = notifications.filter(kind="firing", **group).order_by("created_ms", "pk")
        sent, rows = list(firing.values_list("created_ms", "pk", "channel_id", *fields)), []
        for alert in notified.filter(**group).select_related("rule").iterator():
            rows += convert_sent_notifications(recipients.model, alert, sent)
            if alert.escalate_at_ms is not None and alert.escalated_ms is None and alert.state != "ended":
                # Rows that the route doesn't use are deleted before anything is sent.
                names = {*escalations.get(alert.team_id, ()), *alert.rule.escalate_to} & channel_ids.keys()
                rows += [build_row(recipients.model, alert, channel_ids[name], True, alert.escalate_at_ms) for name in names]
            if len(rows) >= 1000:
                recipients.bulk_create(rows)
                rows = []
        recipients.bulk_create(rows)


def convert_sent_notifications(model, alert, sent):
    times = [moment for moment in (alert.fired_ms, alert.told_ms, alert.escalated_ms) if moment is not None]
    during = sent[bisect_left(sent, min(times), key=itemgetter(0)) : bisect_right(sent, max(times), key=itemgetter(0))]
    rows = {}
    for at_ms, pk, channel_id, escalated, incident, rule, broker in during:
        if at_ms != alert.escalated_ms if escalated else at_ms > alert.told_ms:
            continue
        key = channel_id, bool(escalated)
        if key not in rows:
            rows[key] = build_row(model, alert, *key, alert.told_ms if alert.tell_again and not escalated else None)
        row = rows[key]
        row.notification_id, row.sent_ms, row.first_sent_ms = pk, at_ms, row.first_sent_ms or at_ms
        row.incidents.append(incident or f"{rule} on {broker}")
    return rows.values()


def build_row(model, alert, channel_id, escalation, due_ms):
    return model(
        broker_id=alert.broker_id,
        channel_id=channel_id,
        alert_id=alert.pk,
        kind=alert.kind,
        vhost=alert.object if alert.kind == "vhost" else alert.vhost,
        name="" if alert.kind == "broker" else alert.object,
        escalation=escalation,
        title=alert.rule.name,
        severity=alert.severity,
        team_id=alert.team_id,
        group=f"rule:{alert.rule_id}:{alert.broker_id}:{alert.team_id}",
        began_ms=alert.began_ms,
        due_ms=due_ms,
        ended_ms=alert.ended_ms if alert.state == "ended" else None,
        closed_ms=alert.end_told_ms,
    )


class Migration(migrations.Migration):
    dependencies = [("alerts", "0009_recipients"), ("teams", "0001_initial")]

    operations = [migrations.RunPython(create_recipients)]
