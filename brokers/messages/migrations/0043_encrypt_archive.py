"""Moves the content that releases up to 1.1 stored in plain columns into encrypted segments.

Each batch is a transaction, so a killed migration continues where it stopped.
"""

import logging
import shutil
from pathlib import Path

from django.db import migrations, transaction
from django.db.models import Max, Min

from brokers.core import clock
from brokers.messages.cipher import create_sealed_key, find_cipher, seal
from brokers.registry.credentials import get_fernet

logger = logging.getLogger(__name__)

SEGMENT_MESSAGES = 250
SEGMENT_BYTES = 1 << 20
WITH_CONTENT = ("here", "leaving", "copy")
PLAIN = ("plain_exchange", "plain_routing_key", "plain_properties", "plain_body")
LIVE = ("queued", "running", "waiting", "paused")
IN_DOUBT = "A replay was interrupted and may have sent this message."
# The first match applies.
DOUBTS_BY_NOTE = {
    "Possibly already sent: a restored backup": "restored",
    "Possible duplicate: an identical message was archived": "archived_before",
    "Possible duplicate: a replay was interrupted": "sent",
    "Perhaps a double: a replay": "sent",
    "Perhaps a double:": "archived_before",
}
POINT_TO_SEGMENT = """
    UPDATE letters_inboxletter
    SET segment_id = %s, slot = %s, properties_size = %s, exchange = %s, routing_key = %s, properties = %s, body = %s
    WHERE id = %s
"""


class Tables:
    def __init__(self, apps, schema_editor):
        self.connection = schema_editor.connection
        self.alias = self.connection.alias
        self.messages = apps.get_model("letters.ArchivedMessage").objects.using(self.alias)
        self.keys = apps.get_model("letters.ArchiveKey").objects.using(self.alias)
        self.segments = apps.get_model("letters.ArchiveSegment").objects.using(self.alias)
        self.settings = apps.get_model("letters.ArchiveSettings").objects.using(self.alias)
        self.edits = apps.get_model("letters.ReplayEdit").objects.using(self.alias)
        self.jobs = apps.get_model("jobs.Job").objects.using(self.alias)
        self.attachments = apps.get_model("jobs.JobAttachment").objects.using(self.alias)


def convert(apps, schema_editor):
    tables = Tables(apps, schema_editor)
    with transaction.atomic(using=tables.alias):
        limit_old_replays(tables)
        fill_doubts(tables)
        tables.messages.filter(place="sealed").update(place="here")
        tables.messages.filter(place="sealed_out").update(place="leaving")
        # 1.1 didn't see the encrypted messages of a job that it canceled.
        abandoned = tables.messages.filter(place="leaving", job__isnull=False).exclude(job__state__in=LIVE)
        abandoned.update(place="here", note=IN_DOUBT)

    plain = tables.messages.filter(segment=None, place__in=WITH_CONTENT)
    # Those releases also kept the headers of messages that had left.
    departed = tables.messages.filter(properties_size=None).exclude(place__in=WITH_CONTENT)
    edits = tables.attachments.filter(job__params__is_edited=True)
    if plain.exists() or departed.exists() or edits.exists():
        tables.settings.update_or_create(pk=1, defaults={"compaction": "due"})
    expires_ms = clock.now_ms() + 30 * clock.DAY_MS
    departed.update(**dict.fromkeys(PLAIN, b""), properties_size=0, expires_ms=expires_ms)
    for queue in list(plain.order_by().values("broker_id", "vhost", "queue").distinct()):
        for ids in split_into_segments(plain.filter(**queue)):
            with transaction.atomic(using=tables.alias):
                write_segment(tables, queue, ids)
    for row in list(edits):
        with transaction.atomic(using=tables.alias):
            tables.edits.update_or_create(job_id=row.pk, defaults={"sealed": get_fernet().encrypt(bytes(row.data))})
            tables.attachments.filter(pk=row.pk).delete()

    if tables.settings.exclude(compaction="done").exists():
        remove_remains(tables.connection)


def limit_old_replays(tables):
    """The user who started a replay in 1.1 or earlier saw none of the messages that a later release had archived."""
    for job in tables.jobs.filter(kind="replay", claim_count=None, state__in=LIVE):
        if job.progress.get("total") is None or job.params.get("settles") is not None:
            continue
        rows = tables.messages.filter(broker=job.broker_id, vhost=job.params.get("vhost"), queue=job.params.get("queue"))
        last = rows.aggregate(last=Max("pk", default=0))["last"]
        later = rows.filter(doubt__isnull=False, segment__isnull=False).exclude(job=job)
        seen = later.aggregate(first=Min("pk", default=last + 1))["first"] - 1
        if job.progress.get("last") is not None:
            seen = min(seen, job.progress["last"])
        tables.jobs.filter(pk=job.pk).update(claim_count=0, progress=job.progress | {"last": seen})


def fill_doubts(tables):
    for text, doubt in DOUBTS_BY_NOTE.items():
        tables.messages.filter(doubt=None, note__contains=text).update(doubt=doubt)
    tables.messages.filter(doubt=None).update(doubt="")


def split_into_segments(rows):
    ids = []
    total = 0
    for pk, size in list(rows.order_by("pk").values_list("pk", "size")):
        if ids and (len(ids) == SEGMENT_MESSAGES or total + size > SEGMENT_BYTES):
            yield ids
            ids = []
            total = 0
        ids.append(pk)
        total += size
    yield ids


def write_segment(tables, queue, ids):
    rows = tables.messages.filter(pk__in=ids).order_by("pk").values_list(*PLAIN)
    slots = [tuple(map(bytes, row)) for row in rows]
    keys = [key for key in tables.keys.filter(**queue, retired=False) if find_cipher(key.sealed_key)]
    key = keys[0] if keys else tables.keys.create(**queue, sealed_key=create_sealed_key())
    sealed = seal(find_cipher(key.sealed_key), slots)
    segment = tables.segments.create(
        key=key,
        sealed=sealed,
        stored_bytes=len(sealed),
        count=len(slots),
        content_bytes=sum(len(properties) + len(body) for _, _, properties, body in slots),
    )
    values = [
        (segment.pk, slot, len(parts[2]), b"", b"", b"", b"", pk)
        for slot, (pk, parts) in enumerate(zip(ids, slots, strict=True))
    ]
    with tables.connection.cursor() as cursor:
        cursor.executemany(POINT_TO_SEGMENT, values)


def remove_remains(connection):
    """The unused space in the database's files still has the plain text."""
    with connection.cursor() as cursor:
        if connection.vendor == "postgresql":
            # The planner's statistics contain sample values.
            cursor.execute("VACUUM (FULL, ANALYZE) letters_inboxletter, jobs_jobattachment")
            return
        path = Path(connection.settings_dict["NAME"])
        if shutil.disk_usage(path.parent).free < 2 * path.stat().st_size:
            logger.warning("%s may still hold unencrypted messages. Free up space, and run `compact_database`.", path)
            return
        cursor.execute("VACUUM")
        cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)")


class Migration(migrations.Migration):
    atomic = False
    dependencies = [("letters", "0042_unlimited_queues"), ("jobs", "0009_convert_old_jobs")]

    operations = [migrations.RunPython(convert, atomic=False)]
