"""Adds the fields that 1.1 and earlier didn't store to each rule's state, so that pending alerts keep their progress."""

import logging
import math
import struct

import msgspec
from django.db import migrations

logger = logging.getLogger(__name__)


def add_missing_fields(state):
    count = len(state[3]) // 4
    # The value, whether data is missing, two arrays of gaps, and the last matches.
    defaults = [struct.pack("d", math.nan) * count, bytes(count), b"", b"", {}]
    return state + defaults[len(state) - 8 :]


def convert(apps, schema_editor):
    watches = apps.get_model("alerts.Watch").objects.using(schema_editor.connection.alias)
    for pk, memory in list(watches.exclude(memory=b"").values_list("pk", "memory")):
        try:
            states = msgspec.msgpack.decode(memory, type=list[list])
        except msgspec.DecodeError as error:
            logger.warning("Left the alert state of broker %s as it is, because it is damaged: %s", pk, error)
            continue
        watches.filter(pk=pk).update(memory=msgspec.msgpack.encode(list(map(add_missing_fields, states))))


class Migration(migrations.Migration):
    dependencies = [("alerts", "0024_drop_unused_columns")]

    operations = [migrations.RunPython(convert, migrations.RunPython.noop)]
