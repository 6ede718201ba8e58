from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("health", "0006_move_silences")]

    operations = [
        migrations.DeleteModel("Expectation"),
        migrations.RemoveField("silence", "broker_pattern"),
        migrations.RemoveField("silence", "renews_ms"),
        migrations.AddIndex("silence", models.Index(fields=["until", "ends_ms"], name="silence_by_end")),
        migrations.AddConstraint(
            "silence",
            models.UniqueConstraint(
                condition=models.Q(until="worse"),
                fields=("broker", "kind", "vhost", "name", "fault"),
                name="one_expected_fault",
            ),
        ),
    ]
