from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("alerts", "0027_move_acknowledgments")]

    operations = [
        *(migrations.RemoveField("alert", name) for name in ("acknowledged_ms", "acknowledged_by", "comment")),
        migrations.RemoveIndex("silence", "silence_unprocessed"),
        migrations.RemoveField("silence", "done"),
        migrations.RenameField("silence", "broker", "broker_pattern"),
        # The app `health` takes over the table.
        migrations.SeparateDatabaseAndState(state_operations=[migrations.DeleteModel("Silence")]),
    ]
