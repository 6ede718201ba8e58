"""Stores each rule's selection in one column, and deletes the rows whose rule or broker an older process deleted."""

from django.db import migrations


def convert_selection(pattern, stored):
    """If 1.1 has changed the pattern since `stored` was written, the pattern wins."""
    if not stored or stored.get("label") != pattern:
        return {"include": [pattern]} if pattern else {}
    return {name: stored[name] for name in ("include", "exclude", "work_queues_only") if stored[name]}


def convert(apps, schema_editor):
    alias = schema_editor.connection.alias
    rules = apps.get_model("auto_scans.AutoScanRule").objects.using(alias)
    for pk, pattern, stored in list(rules.values_list("pk", "queue", "stored_selection")):
        rules.filter(pk=pk).update(stored_selection=convert_selection("" if pattern == "*" else pattern, stored))
    brokers = apps.get_model("registry.Broker").objects.using(alias)
    apps.get_model("auto_scans.CollectedQueue").objects.using(alias).exclude(broker__in=brokers, rule__in=rules).delete()


class Migration(migrations.Migration):
    dependencies = [("auto_scans", "0009_accepts_amqp10")]

    operations = [migrations.RunPython(convert)]
