"""Adds the reason code of an archived message that may be a duplicate."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0022_safety_copies"),
    ]

    operations = [
        migrations.AddField(
            model_name="archivedmessage",
            name="doubt",
            field=models.CharField(max_length=20, null=True),
        ),
    ]
