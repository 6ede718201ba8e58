from django.db import migrations


def enable_undo_unless_an_administrator_disabled_it(apps, schema_editor):
    """Revert what migration 0028 did in Warren 1.2 and 1.3. Only the audit log tells that from a user's change."""
    alias = schema_editor.connection.alias
    # Warren never prunes the log. If somebody else has, the administrator's change may be gone.
    if not apps.get_model("accounts.AuditEntry").objects.using(alias).filter(pk=1).exists():
        return
    changes = apps.get_model("audit_log.AuditChange").objects.using(alias)
    saved = changes.filter(entry__action="letters.configure_storage").values_list("after", flat=True)
    if not any(after and after.get("is_undo_enabled") is False for after in saved):
        apps.get_model("letters.ArchiveSettings").objects.using(alias).update(is_undo_enabled=True)


class Migration(migrations.Migration):
    dependencies = [
        ("audit_log", "0001_initial"),
        ("letters", "0039_undo_eviction"),
    ]

    operations = [migrations.RunPython(enable_undo_unless_an_administrator_disabled_it, migrations.RunPython.noop)]
