from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [
        ("problems", "0008_findings"),
    ]

    operations = [
        migrations.AddField(
            model_name="occurrence",
            name="is_marked",
            field=models.BooleanField(db_default=False, default=False),
        ),
    ]
