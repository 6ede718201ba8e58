from django.db import migrations, models

CHUNK_KINDS = [
    ("text", "Search Text"),
    ("index", "Index"),
    ("fields", "Fields"),
    ("words", "Words"),
    ("values", "Values"),
    ("draft", "Draft"),
    ("block", "Block"),
    ("tally", "Tally"),
]


class Migration(migrations.Migration):
    dependencies = [("letters", "0048_move_into_one_store")]

    operations = [
        migrations.DeleteModel("ReplayEdit"),
        migrations.RemoveConstraint("scan", "archive_scan"),
        migrations.RemoveField("scan", "is_archive"),
        migrations.RemoveField("scan", "is_ready"),
        migrations.RemoveField("scan", "removed"),
        migrations.AlterField("scanchunk", "kind", models.CharField(choices=CHUNK_KINDS, max_length=10)),
        migrations.AddConstraint(
            "scan",
            models.UniqueConstraint(
                condition=models.Q(expires_ms=253370764800000),
                fields=("broker", "vhost", "queue", "kind"),
                name="lasting_scan",
            ),
        ),
    ]
