"""Removes the temporary queues that releases up to 1.3 also stored among a baseline's lasting ones."""

import logging

import msgspec
import zstandard
from django.db import migrations

logger = logging.getLogger(__name__)


def convert_vhost(vhost):
    objects = vhost.get("objects", {})
    if vhost.get("temporary") is None:
        # 1.1 didn't tell them apart. Without a list, the next reading reports no changes to queues.
        objects.pop("queue", None)
        vhost["bindings"] = None
    for name in vhost.get("temporary") or ():
        objects.get("queue", {}).pop(name, None)


def convert(apps, schema_editor):
    alias = schema_editor.connection.alias
    baselines = apps.get_model("timeline.Baseline").objects.using(alias)
    for baseline in baselines:
        try:
            state = msgspec.json.decode(zstandard.decompress(baseline.state))
        except zstandard.ZstdError as error:
            logger.warning("Left the timeline baseline %s as it is, because it is damaged: %s", baseline.pk, error)
            continue
        for vhost in state.values():
            convert_vhost(vhost)
        baselines.filter(pk=baseline.pk).update(state=zstandard.compress(msgspec.json.encode(state), 1))
    brokers = apps.get_model("registry.Broker").objects.using(alias)
    apps.get_model("timeline.TemporaryQueueSummary").objects.using(alias).exclude(broker__in=brokers).delete()


class Migration(migrations.Migration):
    dependencies = [("timeline", "0004_history_indexes")]

    operations = [migrations.RunPython(convert)]
