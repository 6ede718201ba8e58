from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("letters", "0037_damaged_segments")]

    operations = [
        migrations.AddField(model_name="scangroup", name="found_ms", field=models.BigIntegerField(null=True)),
    ]
