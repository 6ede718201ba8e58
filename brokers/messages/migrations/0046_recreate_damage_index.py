"""Django 6.1 writes a boolean condition differently. SQLite uses a partial index only if the query's form matches."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("letters", "0045_drop_plain_content")]

    operations = [
        migrations.RemoveIndex(model_name="archivesegment", name="segment_damage"),
        migrations.AddIndex(
            model_name="archivesegment",
            index=models.Index(condition=models.Q(("is_damaged", True)), fields=["key", "count"], name="segment_damage"),
        ),
    ]
