from django.db import migrations, models


def rename_field(column):
    return [
        migrations.RenameField("archivedmessage", column, f"plain_{column}"),
        migrations.AlterField("archivedmessage", f"plain_{column}", models.BinaryField(db_column=column)),
    ]


class Migration(migrations.Migration):
    dependencies = [("letters", "0025_history_indexes")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                operation
                for column in ("exchange", "routing_key", "properties", "body")
                for operation in rename_field(column)
            ]
        ),
    ]
