import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("alerts", "0025_convert_evaluation_states"), ("problems", "0014_drop_system_problem")]

    operations = [
        migrations.AddField(
            "alert",
            "occurrence",
            models.ForeignKey(
                null=True, on_delete=django.db.models.deletion.SET_NULL, related_name="alerts", to="problems.occurrence"
            ),
        ),
    ]
