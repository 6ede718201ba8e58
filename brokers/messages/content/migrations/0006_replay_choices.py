import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("content", "0005_trace_link"),
        ("registry", "0011_taps_disabled"),
    ]

    operations = [
        migrations.CreateModel(
            name="ReplayChoice",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("vhost", models.CharField(max_length=255)),
                ("queue", models.CharField(max_length=255)),
                ("subject", models.CharField(max_length=32)),
                ("value", models.CharField(blank=True, max_length=255)),
                (
                    "broker",
                    models.ForeignKey(
                        db_constraint=False,
                        on_delete=django.db.models.deletion.CASCADE,
                        related_name="+",
                        to="registry.broker",
                    ),
                ),
            ],
            options={
                "constraints": [
                    models.UniqueConstraint(fields=("broker", "vhost", "queue", "subject"), name="replay_choice")
                ],
            },
        ),
    ]
