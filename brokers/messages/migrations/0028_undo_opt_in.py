from django.conf import settings
from django.db import migrations


def disable_undo_in_existing_installation(apps, schema_editor):
    alias = schema_editor.connection.alias
    if any(
        apps.get_model(name).objects.using(alias).exists() for name in ("registry.Broker", settings.AUTH_USER_MODEL)
    ):
        apps.get_model("letters.ArchiveSettings").objects.using(alias).get_or_create(
            pk=1, defaults={"is_undo_enabled": False}
        )


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0027_archive_segments"),
        migrations.swappable_dependency(settings.AUTH_USER_MODEL),
    ]

    operations = [migrations.RunPython(disable_undo_in_existing_installation, migrations.RunPython.noop)]
