from django.db import migrations, models

REASONS = [("peeked", "Peeked"), ("archived", "Archived"), ("undo", "Undo"), ("edit", "Edit")]
KINDS = [("peek", "Peek"), ("archive", "Archive"), ("copies", "Copies")]


class Migration(migrations.Migration):
    dependencies = [("letters", "0046_recreate_damage_index")]

    operations = [
        migrations.AddField("archivekey", "reason", models.CharField(choices=REASONS, default="archived", max_length=10)),
        migrations.AddField("archivekey", "scan_id", models.BigIntegerField(null=True)),
        migrations.AddField("archivesegment", "stored_ms", models.BigIntegerField(null=True)),
        migrations.AddField("scan", "kind", models.CharField(choices=KINDS, default="peek", max_length=10)),
        migrations.AddField("scan", "pending", models.PositiveIntegerField(db_default=0, default=0)),
    ]
