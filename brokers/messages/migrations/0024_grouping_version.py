"""Records which grouping version last found each failure group."""

from django.db import migrations, models


def mark_groups_of_version_3(apps, schema_editor):
    # Release 1.1 introduced both version 3 and group states.
    groups = apps.get_model("letters", "FailureGroup").objects.using(schema_editor.connection.alias)
    groups.exclude(stored_state="").update(grouping_version=3)


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0023_archive_doubt"),
    ]

    operations = [
        migrations.AddField(
            model_name="failuregroup",
            name="grouping_version",
            field=models.PositiveSmallIntegerField(db_default=0, default=0),
        ),
        migrations.RunPython(mark_groups_of_version_3, migrations.RunPython.noop),
    ]
