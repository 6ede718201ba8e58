from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0036_policy_database_id"),
    ]

    operations = [
        migrations.AddField(
            model_name="archivesegment",
            name="is_damaged",
            field=models.BooleanField(null=True),
        ),
        migrations.AddIndex(
            model_name="archivesegment",
            index=models.Index(
                condition=models.Q(("is_damaged", True)), fields=["key", "count"], name="segment_damage"
            ),
        ),
    ]
