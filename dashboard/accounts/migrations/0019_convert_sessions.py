"""Adds the details that the oldest sessions lack, and renames the single sign-on backend in the others."""

from django.contrib.sessions.backends.db import SessionStore
from django.db import migrations

from brokers.core import clock

# Those sessions stored only their expiry, which was this long after the sign-in.
AGE_S = 14 * 24 * 3600


def convert(apps, schema_editor):
    sessions = apps.get_model("sessions.Session").objects.using(schema_editor.connection.alias)
    store = SessionStore()
    for row in sessions:
        data = store.decode(row.session_data)
        if "_auth_user_id" not in data:
            continue
        started = min(row.expire_date.timestamp() - AGE_S, clock.now_s())
        data.setdefault("warren_details", {"started": started, "active": started, "address": "", "browser": ""})
        if data.get("_auth_user_backend") == "dashboard.sso.backend.SsoBackend":
            data["_auth_user_backend"] = "dashboard.accounts.sso.backend.SsoBackend"
        sessions.filter(pk=row.pk).update(session_data=store.encode(data))


class Migration(migrations.Migration):
    dependencies = [("accounts", "0018_token_allows_message_loss"), ("sessions", "0001_initial")]

    operations = [migrations.RunPython(convert)]
