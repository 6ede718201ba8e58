from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("access", "0008_history_indexes"),
    ]

    operations = [
        migrations.AddField(
            model_name="plan",
            name="connection_check",
            field=models.JSONField(null=True),
        ),
    ]
