from django.db import migrations, models


def mark_scanned_queues(apps, schema_editor):
    rows = apps.get_model("auto_scans", "AutoScanQueue").objects.using(schema_editor.connection.alias)
    rows.filter(reason="").exclude(fingerprint="").update(has_qualified=True)


class Migration(migrations.Migration):
    dependencies = [("auto_scans", "0003_collected_queues")]

    operations = [
        migrations.AddField(
            model_name="autoscanqueue",
            name="has_qualified",
            field=models.BooleanField(db_default=False, default=False),
        ),
        migrations.RunPython(mark_scanned_queues, migrations.RunPython.noop),
    ]
