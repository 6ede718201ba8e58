from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0035_policy_copies"),
    ]

    operations = [
        migrations.AddField(
            model_name="policycopy",
            name="database_id",
            field=models.TextField(db_default="", default=""),
        ),
    ]
