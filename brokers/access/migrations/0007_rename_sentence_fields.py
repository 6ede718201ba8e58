"""Renames the `sentence` fields. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("access", "0006_trial")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("plan", "sentence", "detail"),
                migrations.AlterField("plan", "detail", models.TextField(blank=True, default="", db_column="sentence")),
                migrations.RenameField("planstep", "sentence", "detail"),
                migrations.AlterField(
                    "planstep", "detail", models.TextField(blank=True, default="", db_column="sentence")
                ),
            ]
        ),
    ]
