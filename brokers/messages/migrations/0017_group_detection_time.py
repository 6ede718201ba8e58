from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("letters", "0016_group_states")]

    operations = [migrations.AddField("failuregroup", "detected_ms", models.BigIntegerField(db_default=0, default=0))]
