import django.db.models.deletion
from django.db import migrations, models


def drop_index(name, column):
    return migrations.RunSQL(f"DROP INDEX IF EXISTS {name}", f"CREATE INDEX {name} ON letters_inboxletter ({column})")


class Migration(migrations.Migration):
    dependencies = [("letters", "0031_archive_index")]

    operations = [
        migrations.AddIndex(
            model_name="archivedmessage",
            index=models.Index(condition=models.Q(("job__isnull", False)), fields=["job"], name="inbox_job"),
        ),
        # On SQLite, AlterField would copy the whole archive.
        migrations.SeparateDatabaseAndState(
            database_operations=[
                drop_index("letters_inboxletter_broker_id_d8d0a2a5", "broker_id"),
                drop_index("letters_inboxletter_job_id_13355b54", "job_id"),
            ],
            state_operations=[
                migrations.AlterField(
                    model_name="archivedmessage",
                    name="broker",
                    field=models.ForeignKey(
                        db_index=False,
                        on_delete=django.db.models.deletion.CASCADE,
                        related_name="archived_messages",
                        to="registry.broker",
                    ),
                ),
                migrations.AlterField(
                    model_name="archivedmessage",
                    name="job",
                    field=models.ForeignKey(
                        db_index=False,
                        null=True,
                        on_delete=django.db.models.deletion.SET_NULL,
                        related_name="archived_messages",
                        to="jobs.job",
                    ),
                ),
            ],
        ),
    ]
