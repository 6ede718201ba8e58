"""Renames the `sentence` fields. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("collect", "0005_stream_readers")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("pollstate", "error_sentence", "error_detail"),
                migrations.AlterField(
                    "pollstate", "error_detail", models.TextField(blank=True, default="", db_column="error_sentence")
                ),
                migrations.RenameField("brokerevent", "sentence", "title"),
                migrations.AlterField("brokerevent", "title", models.TextField(db_column="sentence")),
            ]
        ),
    ]
