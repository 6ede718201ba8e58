"""Creates recipients for the notifications that Warren 1.0 sent after 1.2 had migrated its database.

Without a recipient, the alert would be sent again, and its incident in a service such as PagerDuty would stay open.
"""

from importlib import import_module

from django.db import migrations

build_row = import_module("brokers.alerts.migrations.0010_alerts_to_recipients").build_row


def adopt_notifications(apps, schema_editor):
    alias = schema_editor.connection.alias
    alerts, notifications, recipients = (
        apps.get_model("alerts", name).objects.using(alias) for name in ("Alert", "Notification", "Recipient")
    )
    # Only 1.0 created a rule's notification without a group.
    ungrouped = notifications.filter(group="").exclude(rule=None).exclude(broker=None)
    for sent in list(ungrouped.order_by("created_ms", "pk")):
        group = f"rule:{sent.rule_id}:{sent.broker_id}:{sent.team_id}"
        if not ungrouped.filter(pk=sent.pk).update(group=group):
            continue  # A worker of 1.2 has just adopted it.
        in_group = alerts.filter(rule_id=sent.rule_id, broker_id=sent.broker_id, team_id=sent.team_id)
        in_channel = recipients.filter(channel_id=sent.channel_id)
        if sent.kind == "firing":
            record_firing(sent, group, in_group, in_channel)
        elif sent.kind == "resolved":
            for alert in in_group.filter(end_told_ms=sent.created_ms):
                still_open = in_channel.filter(alert=alert, closed_ms=None)
                still_open.update(ended_ms=alert.ended_ms, closed_ms=sent.created_ms)


def record_firing(sent, group, alerts, recipients):
    message, at_ms = sent.message, sent.created_ms
    escalated = message.get("escalated", False)
    if escalated:
        alerts = alerts.filter(escalated_ms=at_ms)
    else:
        alerts = alerts.filter(fired_ms__lte=at_ms, told_ms__gte=at_ms)  # A reminder advances `told_ms`.
    for alert in alerts:
        row = recipients.filter(alert=alert, escalation=escalated).first()
        row = row or build_row(recipients.model, alert, sent.channel_id, escalated, None)
        row.notification_id = sent.pk
        row.group = group
        row.first_sent_ms = row.first_sent_ms or at_ms
        row.sent_ms = at_ms
        row.due_ms = None
        row.incidents += message.get("incidents") or [f"{message['rule']} on {message['broker']}"]
        row.save(using=recipients.db)


class Migration(migrations.Migration):
    dependencies = [("alerts", "0019_public_url")]

    operations = [migrations.RunPython(adopt_notifications, migrations.RunPython.noop)]
