"""Renames the model for a replay's batches. The database doesn't change."""

from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("letters", "0020_rename_archived_message")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.AlterModelTable("ledgerpage", "letters_ledgerpage"),
                migrations.RenameModel("LedgerPage", "LedgerBatch"),
            ]
        ),
    ]
