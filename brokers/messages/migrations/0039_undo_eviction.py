import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("jobs", "0001_initial"),
        ("letters", "0038_group_found_time"),
    ]

    operations = [
        migrations.AddField(
            model_name="archivesegment",
            name="required_acks",
            field=models.BigIntegerField(null=True),
        ),
        migrations.AddIndex(
            model_name="archivesegment",
            index=models.Index(
                condition=models.Q(("required_acks__isnull", False)),
                fields=["expires_ms", "job_id", "required_acks", "stored_bytes"],
                name="segment_acks",
            ),
        ),
        migrations.CreateModel(
            name="DroppedCopies",
            fields=[
                (
                    "job",
                    models.OneToOneField(
                        db_constraint=False,
                        on_delete=django.db.models.deletion.CASCADE,
                        primary_key=True,
                        related_name="+",
                        serialize=False,
                        to="jobs.job",
                    ),
                ),
                ("count", models.BigIntegerField(default=0)),
            ],
        ),
    ]
