import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("letters", "0050_protocols"), ("health", "0005_one_silence")]

    operations = [
        migrations.AddField(
            "failuregroup",
            "silence",
            models.ForeignKey(
                null=True, on_delete=django.db.models.deletion.SET_NULL, related_name="groups", to="health.silence"
            ),
        ),
    ]
