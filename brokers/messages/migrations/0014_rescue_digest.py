from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0013_memory_reservations"),
    ]

    operations = [
        migrations.AddField(
            model_name="inboxletter",
            name="rescue_digest",
            field=models.BinaryField(null=True),
        ),
    ]
