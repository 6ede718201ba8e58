from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("accounts", "0017_history_indexes")]

    operations = [
        migrations.AddField(
            model_name="apitoken",
            name="allow_message_loss",
            field=models.BooleanField(db_default=False, default=False),
        ),
    ]
