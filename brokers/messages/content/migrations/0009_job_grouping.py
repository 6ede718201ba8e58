"""Lets unfinished replays keep selecting by the group keys that they were created with."""

import django.db.models.deletion
from django.db import migrations, models


def keep_grouping_of_unfinished_jobs(apps, schema_editor):
    alias = schema_editor.connection.alias
    jobs = apps.get_model("jobs", "Job").objects.using(alias)
    unfinished = jobs.filter(kind="replay", state__in=("queued", "running", "waiting", "paused"))
    model = apps.get_model("content", "JobGrouping")
    rows = [model(job_id=pk, version=5, topology=b"") for pk in unfinished.values_list("pk", flat=True)]
    model.objects.using(alias).bulk_create(rows)


class Migration(migrations.Migration):

    dependencies = [
        ('content', '0008_restore_constraints'),
        ('jobs', '0010_drop_claim_count'),
    ]

    operations = [
        migrations.CreateModel(
            name='JobGrouping',
            fields=[
                ('job', models.OneToOneField(on_delete=django.db.models.deletion.CASCADE, primary_key=True, related_name='+', serialize=False, to='jobs.job')),
                ('version', models.PositiveSmallIntegerField()),
                ('topology', models.BinaryField()),
                ('mapping', models.JSONField(null=True)),
            ],
        ),
        migrations.RunPython(keep_grouping_of_unfinished_jobs, migrations.RunPython.noop),
    ]
