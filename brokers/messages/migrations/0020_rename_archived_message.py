"""Renames the model for archived messages, and its fields. The database doesn't change."""

import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("letters", "0019_rename_peeked_ms")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.AlterModelTable("inboxletter", "letters_inboxletter"),
                migrations.RenameModel("InboxLetter", "ArchivedMessage"),
                migrations.RemoveIndex("archivedmessage", "inbox_taken"),
                migrations.RenameField("archivedmessage", "taken_ms", "archived_ms"),
                migrations.AlterField("archivedmessage", "archived_ms", models.BigIntegerField(db_column="taken_ms")),
                migrations.RenameField("archivedmessage", "taken_by", "archived_by"),
                migrations.AlterField(
                    "archivedmessage",
                    "archived_by",
                    models.CharField(max_length=150, blank=True, default="", db_column="taken_by"),
                ),
                migrations.AddIndex(
                    "archivedmessage",
                    models.Index(fields=["broker", "vhost", "queue", "archived_ms"], name="inbox_taken"),
                ),
                migrations.AlterField(
                    "archivedmessage",
                    "broker",
                    models.ForeignKey(
                        on_delete=django.db.models.deletion.CASCADE,
                        related_name="archived_messages",
                        to="registry.broker",
                    ),
                ),
                migrations.AlterField(
                    "archivedmessage",
                    "job",
                    models.ForeignKey(
                        null=True,
                        on_delete=django.db.models.deletion.SET_NULL,
                        related_name="archived_messages",
                        to="jobs.job",
                    ),
                ),
            ]
        ),
    ]
