from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("auto_scans", "0005_name_selections"),
    ]

    operations = [
        migrations.AddField(
            model_name="autoscanschedule",
            name="connection_ids",
            field=models.JSONField(blank=True, null=True),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="accepted_ms",
            field=models.BigIntegerField(db_default=0, default=0),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="accepted_readers",
            field=models.JSONField(blank=True, null=True),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="checked_ms",
            field=models.BigIntegerField(db_default=0, default=0),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="limits",
            field=models.TextField(blank=True, db_default="", default=""),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="other_reader",
            field=models.TextField(blank=True, db_default="", default=""),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="read_counters",
            field=models.JSONField(blank=True, null=True),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="shorter_ttl_ms",
            field=models.BigIntegerField(null=True),
        ),
    ]
