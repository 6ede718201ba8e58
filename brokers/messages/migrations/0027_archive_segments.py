import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0026_rename_plain_content"),
        ("registry", "0010_history_indexes"),
    ]

    operations = [
        migrations.CreateModel(
            name="ArchiveSettings",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("archive_limit_bytes", models.BigIntegerField(default=5368709120)),
                ("retention_days", models.PositiveIntegerField(null=True)),
                ("is_undo_enabled", models.BooleanField(default=True)),
                ("undo_limit_bytes", models.BigIntegerField(default=1073741824)),
            ],
        ),
        migrations.AddField(
            model_name="archivedmessage",
            name="expires_ms",
            field=models.BigIntegerField(null=True),
        ),
        migrations.AddField(
            model_name="archivedmessage",
            name="properties_size",
            field=models.IntegerField(null=True),
        ),
        migrations.AddField(
            model_name="archivedmessage",
            name="slot",
            field=models.SmallIntegerField(null=True),
        ),
        migrations.CreateModel(
            name="ArchiveKey",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("vhost", models.CharField(max_length=1020)),
                ("queue", models.CharField(max_length=1020)),
                ("sealed_key", models.BinaryField()),
                ("retired", models.BooleanField(default=False)),
                (
                    "broker",
                    models.ForeignKey(
                        db_index=False,
                        on_delete=django.db.models.deletion.CASCADE,
                        related_name="+",
                        to="registry.broker",
                    ),
                ),
            ],
        ),
        migrations.CreateModel(
            name="ArchiveSegment",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("job_id", models.BigIntegerField(null=True)),
                ("expires_ms", models.BigIntegerField(null=True)),
                ("count", models.PositiveIntegerField()),
                ("content_bytes", models.BigIntegerField()),
                ("stored_bytes", models.BigIntegerField()),
                ("sealed", models.BinaryField()),
                (
                    "key",
                    models.ForeignKey(
                        db_index=False,
                        on_delete=django.db.models.deletion.CASCADE,
                        related_name="segments",
                        to="letters.archivekey",
                    ),
                ),
            ],
        ),
        migrations.AddField(
            model_name="archivedmessage",
            name="segment",
            field=models.ForeignKey(
                null=True,
                on_delete=django.db.models.deletion.DO_NOTHING,
                related_name="messages",
                to="letters.archivesegment",
            ),
        ),
        migrations.AddIndex(
            model_name="archivedmessage",
            index=models.Index(
                condition=models.Q(("expires_ms__isnull", False)), fields=["expires_ms"], name="inbox_expiry"
            ),
        ),
        migrations.AddIndex(
            model_name="archivekey",
            index=models.Index(fields=["broker", "vhost", "queue"], name="archive_key"),
        ),
        migrations.AddIndex(
            model_name="archivesegment",
            index=models.Index(fields=["key", "job_id", "count", "stored_bytes"], name="segment_usage"),
        ),
        migrations.AddIndex(
            model_name="archivesegment",
            index=models.Index(condition=models.Q(("job_id__isnull", False)), fields=["job_id"], name="segment_job"),
        ),
        migrations.AddIndex(
            model_name="archivesegment",
            index=models.Index(
                condition=models.Q(("expires_ms__isnull", False)), fields=["expires_ms"], name="segment_expiry"
            ),
        ),
    ]
