"""Renames the `sentence` fields. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("accounts", "0015_rename_may_peek")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("auditentry", "sentence", "detail"),
                migrations.AlterField(
                    "auditentry", "detail", models.TextField(blank=True, default="", db_column="sentence")
                ),
            ]
        ),
    ]
