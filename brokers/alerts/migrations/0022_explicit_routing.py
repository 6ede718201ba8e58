from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("alerts", "0021_weekly_silences")]

    operations = [
        migrations.AddField(
            model_name="channel",
            name="explicit_routing",
            field=models.BooleanField(db_default=False, default=False),
        ),
    ]
