"""Adds the status of a safety copy. The database doesn't change."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0021_rename_ledger_batch"),
    ]

    operations = [
        migrations.AlterField(
            model_name="archivedmessage",
            name="place",
            field=models.CharField(
                choices=[
                    ("here", "Archived"),
                    ("leaving", "Being sent"),
                    ("replayed", "Replayed"),
                    ("put_back", "Put back"),
                    ("discarded", "Deleted"),
                    ("copy", "Safety copy"),
                ],
                default="here",
                max_length=10,
            ),
        ),
    ]
