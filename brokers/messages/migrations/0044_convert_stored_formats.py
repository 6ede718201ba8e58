"""Rewrites the replay ledgers in one format, and discards the scans of 1.0 and the archive scans of 1.1."""

import logging

import msgspec
from django.db import migrations

logger = logging.getLogger(__name__)

NEVER_MS = 253_370_764_800_000
REDELIVERED_NOTE = "It may have been sent before: its queue gave it back after a connection or a broker had failed."
DOUBTS_BY_NOTE = {
    "Possibly already sent: a restored backup": "restored",
    "Possible duplicate: an identical message was archived": "archived_before",
    "Possible duplicate: a replay was interrupted": "sent",
    "Perhaps a double: a replay": "sent",
    "Perhaps a double:": "archived_before",
}
# Values of `Repeat`, and the outcomes `DOUBT` and `SENT_BEFORE`.
REDELIVERED, HANDLED_EARLIER = 1, 2
DOUBTED_OUTCOMES = (2, 12)


class OldEntry(msgspec.Struct, array_like=True):
    digest: bytes
    exchange: bytes
    routing_key: bytes
    size: int
    redelivered: bool
    delivery_count: int | None
    replays: int = 0
    message_id: bytes = b""
    note: str = ""
    key: bytes = b""
    lasting: bytes = b""
    masked_key: bytes | None = None
    last_name_rule: int = 0
    publish_id: bytes = b""
    repeat: int = 0
    body_id: bytes = b""
    unmasked_id: bytes | None = None
    is_unchanged: bool = False
    ttl_ms: int | None = None
    doubt: str | None = None
    sent_body: bytes = b""


def convert_entry(entry, outcome):
    """Up to 1.3, a replay masked the ID and routing key before it stored them. Now they are masked when shown."""
    fields = msgspec.structs.asdict(entry)
    del fields["masked_key"], fields["last_name_rule"], fields["unmasked_id"]
    fields["message_id"] = entry.unmasked_id or entry.message_id
    if entry.doubt is None:
        fields["doubt"] = next((doubt for text, doubt in DOUBTS_BY_NOTE.items() if text in entry.note), "")
    if entry.note == REDELIVERED_NOTE and not entry.repeat:
        fields["repeat"] = REDELIVERED
    elif entry.note and outcome in DOUBTED_OUTCOMES and not entry.repeat:
        fields["repeat"] = HANDLED_EARLIER
    return list(fields.values())


def convert_ledgers(apps, schema_editor):
    batches = apps.get_model("letters.LedgerBatch").objects.using(schema_editor.connection.alias)
    for pk in list(batches.values_list("pk", flat=True)):
        batch = batches.get(pk=pk)
        try:
            entries = msgspec.msgpack.decode(batch.entries, type=list[OldEntry])
        except msgspec.DecodeError as error:
            logger.warning("Left batch %s of job %s as it is, because it is damaged: %s", batch.number, batch.job_id, error)
            continue
        converted = list(map(convert_entry, entries, bytes(batch.outcomes).ljust(len(entries), b"\0")))
        batches.filter(pk=pk).update(entries=msgspec.msgpack.encode(converted))


def discard_old_scans(apps, schema_editor):
    """A scan is only a copy, and lasts a day."""
    scans = apps.get_model("letters.Scan").objects.using(schema_editor.connection.alias).exclude(expires_ms=NEVER_MS)
    scans.filter(is_ready=True, revision=0).update(is_ready=False, expires_ms=0)
    scans.filter(is_archive=True).update(is_ready=False, expires_ms=0)


def delete_orphans(apps, schema_editor):
    """An older process left these rows behind when it deleted their broker or job."""
    alias = schema_editor.connection.alias
    for name, field in (("TapSlot", "broker"), ("UnlimitedQueue", "broker"), ("ReplayEdit", "job"), ("DroppedCopies", "job")):
        model = apps.get_model("letters", name)
        parents = model._meta.get_field(field).related_model.objects.using(alias)
        model.objects.using(alias).exclude(**{f"{field}__in": parents}).delete()


class Migration(migrations.Migration):
    dependencies = [("letters", "0043_encrypt_archive")]

    operations = [
        migrations.RunPython(convert_ledgers),
        migrations.RunPython(discard_old_scans),
        migrations.RunPython(delete_orphans),
    ]
