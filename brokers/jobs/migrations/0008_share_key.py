"""None of these operations rebuilds the table on SQLite, which would drop the trigger `job_old_claim`."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("jobs", "0007_upload_part"),
        ("registry", "0010_history_indexes"),
    ]

    operations = [
        migrations.RemoveConstraint(
            model_name="job",
            name="job_source",
        ),
        migrations.AddField(
            model_name="job",
            name="share_key",
            field=models.CharField(max_length=64, null=True),
        ),
        migrations.AddConstraint(
            model_name="job",
            constraint=models.UniqueConstraint(
                condition=models.Q(
                    ("state__in", ["queued", "running", "waiting", "paused"]),
                    models.Q(("source", ""), _negated=True),
                    ("share_key", None),
                ),
                fields=("source",),
                name="job_source",
            ),
        ),
    ]
