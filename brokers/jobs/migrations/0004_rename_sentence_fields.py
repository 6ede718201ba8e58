"""Renames the `sentence` fields. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("jobs", "0003_follow_up")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("job", "sentence", "detail"),
                migrations.AlterField("job", "detail", models.TextField(blank=True, default="", db_column="sentence")),
            ]
        ),
    ]
