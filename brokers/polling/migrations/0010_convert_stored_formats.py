"""Gives the oldest events today's wording, and clears the capabilities that lack what today's polls rely on."""

import msgspec
from django.db import migrations
from django.db.models import Value
from django.db.models.functions import Replace


def is_complete(stored):
    try:
        cached = msgspec.json.decode(stored, type=dict)
    except msgspec.DecodeError:
        return False
    is_verified = cached.get("verified_ms") or not cached.get("prometheus")
    return bool(cached.get("located_ms") and cached.get("entered") and is_verified)


def convert(apps, schema_editor):
    alias = schema_editor.connection.alias
    events = apps.get_model("collect.BrokerEvent").objects.using(alias).filter(kind="back")
    events.update(title=Replace("title", Value(" answers again after "), Value(" is reachable again after ")))
    states = apps.get_model("collect.PollState").objects.using(alias)
    for pk, stored in list(states.values_list("pk", "capabilities")):
        if not is_complete(stored):
            states.filter(pk=pk).update(capabilities=b"")


class Migration(migrations.Migration):
    dependencies = [("collect", "0009_early_depths")]

    operations = [migrations.RunPython(convert, migrations.RunPython.noop)]
