from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("auto_scans", "0008_reason_codes"),
    ]

    operations = [
        migrations.AddField(
            model_name="collectedqueue",
            name="accepts_amqp10",
            field=models.BooleanField(db_default=False, default=False),
        ),
    ]
