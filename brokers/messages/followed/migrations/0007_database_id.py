from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("auto_scans", "0006_other_readers"),
    ]

    operations = [
        migrations.AddField(
            model_name="collectedqueue",
            name="database_id",
            field=models.TextField(blank=True, db_default="", default=""),
        ),
    ]
