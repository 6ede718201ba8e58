from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("auto_scans", "0007_database_id"),
    ]

    operations = [
        migrations.AddField(
            model_name="autoscanqueue",
            name="reason_code",
            field=models.CharField(blank=True, db_default="", default="", max_length=20),
        ),
        migrations.AddField(
            model_name="collectedqueue",
            name="reason_code",
            field=models.CharField(blank=True, db_default="", default="", max_length=20),
        ),
    ]
