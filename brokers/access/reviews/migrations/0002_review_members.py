from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("reviews", "0001_initial")]

    operations = [
        migrations.AddField(
            model_name="review",
            name="members",
            field=models.TextField(blank=True, db_default="", default=""),
        ),
    ]
