from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0012_remove_group_note_and_count"),
    ]

    operations = [
        migrations.AddField(
            model_name="inboxletter",
            name="rescue_digest",
            field=models.BinaryField(null=True),
        ),
    ]
