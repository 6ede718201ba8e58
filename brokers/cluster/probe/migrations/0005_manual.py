from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("probe", "0004_rename_sentence_fields"),
    ]

    operations = [
        migrations.AddField(
            model_name="proberound",
            name="manual",
            field=models.BooleanField(db_default=False, default=False),
        ),
    ]
