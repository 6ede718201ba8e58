import django.db.models.deletion
from django.db import migrations, models

TEXTS = ("label", "error", "symptom")


class Migration(migrations.Migration):
    dependencies = [("problems", "0011_drop_check")]

    operations = [
        migrations.RemoveConstraint("occurrence", "one_open_occurrence"),
        migrations.RemoveField("occurrence", "confirmed_ms"),
        migrations.AlterField(
            "occurrence",
            "broker",
            models.ForeignKey(
                null=True, on_delete=django.db.models.deletion.CASCADE, related_name="occurrences", to="registry.broker"
            ),
        ),
        migrations.AlterField("occurrence", "code", models.CharField(max_length=200)),
        migrations.AlterField("occurrence", "source", models.CharField(max_length=12)),
        *(migrations.AddField("occurrence", name, models.TextField(blank=True, default="")) for name in TEXTS),
        migrations.AddField("occurrence", "needs_action", models.BooleanField(default=True)),
        migrations.AddField("occurrence", "since_ms", models.BigIntegerField(default=0), preserve_default=False),
        migrations.AddField("occurrence", "detected_ms", models.BigIntegerField(null=True)),
        migrations.AddIndex("occurrence", models.Index(fields=["broker", "since_ms"], name="occurrence_by_start")),
        migrations.AddConstraint(
            "occurrence",
            models.UniqueConstraint(condition=models.Q(ended_ms=None), fields=("key",), name="one_open_occurrence"),
        ),
    ]
