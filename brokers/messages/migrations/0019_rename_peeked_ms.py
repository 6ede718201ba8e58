"""Renames the field for the time of the last peek. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("letters", "0018_archive_indexes")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("queuehold", "looked_ms", "peeked_ms"),
                migrations.AlterField(
                    "queuehold", "peeked_ms", models.BigIntegerField(null=True, db_column="looked_ms")
                ),
            ]
        ),
    ]
