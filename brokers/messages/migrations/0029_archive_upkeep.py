import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("jobs", "0007_upload_part"),
        ("letters", "0028_undo_opt_in"),
        ("registry", "0010_history_indexes"),
    ]

    operations = [
        migrations.CreateModel(
            name="ReplayEdit",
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
                ("sealed", models.BinaryField()),
            ],
        ),
        migrations.AddField(
            model_name="archivesettings",
            name="compaction",
            field=models.CharField(
                choices=[("done", "Done"), ("due", "Due"), ("manual", "Manual")],
                db_default="done",
                default="done",
                max_length=10,
            ),
        ),
        migrations.AddField(
            model_name="archivesettings",
            name="expired_count",
            field=models.BigIntegerField(db_default=0, default=0),
        ),
        migrations.AddIndex(
            model_name="archivedmessage",
            index=models.Index(condition=models.Q(("properties_size", None)), fields=["id"], name="inbox_unconverted"),
        ),
    ]
