"""Renames the `sentence` fields. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("probe", "0003_not_set_up")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("proberound", "sentence", "detail"),
                migrations.AlterField(
                    "proberound", "detail", models.TextField(blank=True, default="", db_column="sentence")
                ),
            ]
        ),
    ]
