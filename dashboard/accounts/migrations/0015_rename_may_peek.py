"""Renames the field for the peek permission. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("accounts", "0014_audit_broker_index")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameField("grant", "may_look", "may_peek"),
                migrations.AlterField(
                    "grant", "may_peek", models.BooleanField(default=False, db_default=False, db_column="may_look")
                ),
            ]
        ),
    ]
