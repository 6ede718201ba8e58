"""Turns each queue that 1.0 or 1.1 marked as keeping only its newest messages into two expectations."""

from django.db import migrations

TITLES = {"losing_messages": "Full and losing messages", "expiring": "Messages expiring"}


def convert(apps, schema_editor):
    alias = schema_editor.connection.alias
    expectations = apps.get_model("health.Expectation").objects.using(alias)
    expectations.exclude(broker__in=apps.get_model("registry.Broker").objects.using(alias)).delete()
    for mark in apps.get_model("health.NewestOnly").objects.using(alias):
        for code, title in TITLES.items():
            target = {"broker_id": mark.broker_id, "kind": "queue", "vhost": mark.vhost, "name": mark.name, "code": code}
            expectations.filter(**target).exclude(origin="user").delete()
            values = {"origin": "user", "who": mark.who, "at_ms": mark.at_ms, "title": title, "severity": "critical"}
            values |= {"reason": "The queue keeps only its newest messages.", "recurring": True}
            expectations.get_or_create(values, **target)
    expectations.filter(origin="newest_only").delete()


class Migration(migrations.Migration):
    dependencies = [("health", "0002_expectations")]

    operations = [migrations.RunPython(convert)]
