from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("auto_scans", "0001_initial")]

    operations = [
        migrations.AddField("autoscanrule", "raise_delivery_counts", models.BooleanField(db_default=False, default=False)),
        migrations.AddField("autoscanqueue", "raised_counts", models.BooleanField(db_default=False, default=False)),
    ]
