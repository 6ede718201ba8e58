"""Earlier releases marked a channel as failing after a failed test. That mark would now stop the heartbeat."""

from django.db import migrations


def forget_failed_tests(apps, schema_editor):
    database = schema_editor.connection.alias
    channels = apps.get_model("alerts", "Channel").objects.using(database)
    attempts = apps.get_model("alerts", "Attempt").objects.using(database).exclude(notification__kind="test")
    for pk, since_ms in channels.exclude(failing_since_ms=None).values_list("pk", "failing_since_ms"):
        if not attempts.filter(notification__channel=pk, at_ms__gte=since_ms).exists():
            channels.filter(pk=pk).update(failing_since_ms=None, failure_told_ms=None)


class Migration(migrations.Migration):
    dependencies = [("alerts", "0014_history_indexes")]

    operations = [migrations.RunPython(forget_failed_tests, migrations.RunPython.noop)]
