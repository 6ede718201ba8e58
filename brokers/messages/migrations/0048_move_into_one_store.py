"""Moves peeked and edited messages into the store's segments, and gives every scan the same index.

Each step is a transaction that marks its own progress, so a killed migration continues where it stopped. The indexes
keep their groups, and are analyzed again in the background.
"""

from cryptography.exceptions import InvalidTag
from django.core.exceptions import ObjectDoesNotExist
import logging
from collections import Counter, defaultdict, deque
from itertools import batched

import msgspec
import numpy as np
from cryptography.fernet import InvalidToken
from django.db import migrations, transaction
from django.db.models import Max, Sum
from django.db.models.functions import Length

from brokers.messages.cipher import create_sealed_key, find_cipher, seal, unseal
from brokers.registry.credentials import get_fernet

logger = logging.getLogger(__name__)

UNDO_KEPT_MS = 7 * 86_400_000
BLOCK_SEGMENTS = 16
SLOTS = 256
ERASED = 2
# Marks a scan, in a column that the next migration drops.
CONVERTED = b"converted"
NO_ROUTE = msgspec.msgpack.encode(None)
OLD_PEEK_COLUMNS = {
    "group": "<u2",
    "failed_s": "<i8",
    "size": "<u4",
    "route": "<u4",
    "token": "<u4",
    "replays": "<u2",
    "variant": "u1",
    "is_cut": "?",
    "content": "<u8",
    "digest": "V16",
    "position": "<u4",
    "added": "<u4",
    "removal": "<u4",
    "origin": "<i8",
}
OLD_ARCHIVE_COLUMNS = OLD_PEEK_COLUMNS | {"added": "<i8", "text": "u1"}
RECORD = np.dtype([*(OLD_ARCHIVE_COLUMNS | {"stored_ms": "<i8", "job": "<u4", "delivery_count": "<i4"}).items()])
FOUND = np.dtype([("origin", "<i8"), ("digest", "V16"), ("size", "<u4"), ("delivery_count", "<i4")])


class OldRaw(msgspec.Struct):
    exchange: bytes
    routing_key: bytes
    properties: bytes
    body: bytes


class OldMessage(msgspec.Struct, array_like=True):
    position: int
    digest: str
    raw: OldRaw
    size: int
    delivery_count: int | None = None
    archive_id: int | None = None
    has_content: bool = True


class Tables:
    def __init__(self, apps, schema_editor):
        self.alias = schema_editor.connection.alias
        self.messages = apps.get_model("letters.ArchivedMessage").objects.using(self.alias)
        self.keys = apps.get_model("letters.ArchiveKey").objects.using(self.alias)
        self.segments = apps.get_model("letters.ArchiveSegment").objects.using(self.alias)
        self.edits = apps.get_model("letters.ReplayEdit").objects.using(self.alias)
        self.scans = apps.get_model("letters.Scan").objects.using(self.alias)
        self.chunks = apps.get_model("letters.ScanChunk").objects.using(self.alias)
        self.groups = apps.get_model("letters.ScanGroup").objects.using(self.alias)
        self.jobs = apps.get_model("jobs.Job").objects.using(self.alias)

    def write_segment(self, key, slots, **values):
        sealed = seal(find_cipher(key.sealed_key), slots)
        sizes = [len(slot[2]) + len(slot[3]) for slot in slots if slot]
        return self.segments.create(
            key=key, sealed=sealed, stored_bytes=len(sealed), count=len(sizes), content_bytes=sum(sizes), **values
        )


class Chunks:
    def __init__(self, tables, scan):
        self.rows = tables.chunks.filter(scan=scan)
        self.scan = scan
        self.cipher = find_cipher(scan.sealed_key)

    def read(self, kind, number=1, value_type=dict):
        return unseal(self.cipher, self.rows.get(kind=kind, first=number).sealed, value_type)

    def write(self, kind, number, value):
        self.rows.filter(kind=kind, first=number).delete()
        self.rows.create(scan=self.scan, kind=kind, first=number, sealed=seal(self.cipher, value))


def convert(apps, schema_editor):
    tables = Tables(apps, schema_editor)
    give_undo_copies_their_keys(tables)
    for pk in list(tables.edits.values_list("pk", flat=True)):
        with transaction.atomic(using=tables.alias):
            convert_edit(tables, tables.edits.select_related("job").get(pk=pk))
    # These jobs only applied new settings to a peek, which a periodic task now does.
    tables.jobs.filter(kind="scan", params__has_key="scan").delete()
    for pk in list(tables.scans.exclude(removed=CONVERTED).values_list("pk", flat=True)):
        try:
            with transaction.atomic(using=tables.alias):
                convert_scan(tables, tables.scans.get(pk=pk))
        except InvalidTag, ObjectDoesNotExist:
            logger.warning("Discarded scan %s, because it is damaged.", pk)
            discard_scan(tables, pk)


def give_undo_copies_their_keys(tables):
    """The new row has the same key, so nothing is encrypted again."""
    copies = tables.segments.filter(key__reason="archived", job_id__isnull=False)
    for old in list(tables.keys.filter(pk__in=copies.values("key"))):
        values = {name: getattr(old, name) for name in ("broker_id", "vhost", "queue", "sealed_key", "retired")}
        for ids in batched(list(copies.filter(key=old).values_list("pk", flat=True)), 50):
            with transaction.atomic(using=tables.alias):
                key, _ = tables.keys.get_or_create(reason="undo", **values)
                for pk, job_id, expires_ms in copies.filter(pk__in=ids).values_list("pk", "job_id", "expires_ms"):
                    created_ms = tables.jobs.filter(pk=job_id).values_list("created_ms", flat=True)
                    stored_ms = created_ms.first() if expires_ms is None else expires_ms - UNDO_KEPT_MS
                    tables.segments.filter(pk=pk).update(key=key, stored_ms=stored_ms)
                if not tables.segments.filter(key=old).exists():
                    tables.keys.filter(pk=old.pk).delete()


def convert_edit(tables, row):
    job = row.job
    tables.edits.filter(pk=row.pk).delete()
    if job.broker_id is None:
        return  # Without its broker, the job can't send the edit.
    try:
        edit = msgspec.msgpack.decode(get_fernet().decrypt(bytes(row.sealed)))["edit"]
    except InvalidToken:
        logger.warning("Discarded the edited message of job %s, because its key is not in the key list.", job.pk)
        return
    place = {"broker_id": job.broker_id, "vhost": job.params.get("vhost", ""), "queue": job.params.get("queue", "")}
    key = tables.keys.create(**place, reason="edit", sealed_key=create_sealed_key())
    slots = [(b"", b"", edit["properties"], edit["body"])]
    tables.write_segment(key, slots, job_id=job.pk, stored_ms=job.created_ms)


def convert_scan(tables, scan):
    chunks = Chunks(tables, scan)
    has_content = scan.is_archive or scan.is_ready or chunks.rows.filter(kind="draft").exists()
    if chunks.cipher is None or not scan.expires_ms or not has_content:
        discard_scan(tables, scan.pk)
    elif scan.is_archive:
        convert_archive_scan(tables, scan, chunks)
    else:
        convert_peek(tables, scan, chunks)


def discard_scan(tables, pk):
    """An archive's scan is built again, and a peek's messages are still in their queue."""
    tables.scans.filter(pk=pk).delete()


def widen(packed, columns):
    old = np.frombuffer(packed, np.dtype([*columns.items()]))
    records = np.zeros(len(old), RECORD)
    records[list(columns)] = old
    records["delivery_count"] = -1
    return records


def to_count_column(count):
    return -1 if count is None else max(0, min(count, 2**31 - 1))


def convert_archive_scan(tables, scan, chunks):
    for block in chunks.read("index", scan.manifest)["blocks"] if scan.manifest else ():
        rows = chunks.read("block", block["number"])
        records = widen(rows["packed"], OLD_ARCHIVE_COLUMNS)
        found = {}
        for ids in batched(records["origin"].tolist(), 900):
            stored = tables.messages.filter(pk__in=ids).values_list("pk", "archived_ms", "job", "delivery_count")
            found |= {pk: (at_ms, job or 0, to_count_column(count)) for pk, at_ms, job, count in stored}
        values = [found.get(pk, (added, 0, -1)) for pk, added in records[["origin", "added"]].tolist()]
        records[["stored_ms", "job", "delivery_count"]] = values
        chunks.write("block", block["number"], rows | {"packed": records.tobytes()})
    tables.scans.filter(pk=scan.pk).update(kind="archive", removed=CONVERTED)


class PeekedMessages:
    """Moves each of a peek's chunks into a segment, when an index first refers to it."""

    def __init__(self, tables, scan, chunks):
        self.tables = tables
        self.chunks = chunks
        place = {"broker_id": scan.broker_id, "vhost": scan.vhost, "queue": scan.queue}
        self.key = tables.keys.create(**place, reason="peeked", scan_id=scan.pk, sealed_key=create_sealed_key())
        self.moved = {}

    def load_records(self, index):
        records = widen(index["records"], OLD_PEEK_COLUMNS)
        latest_counts = records["origin"].clip(-1, 2**31 - 1)
        if len(records):
            columns = np.concatenate([self.move(segment[0]) for segment in index["segments"]])
            records["origin"], records["text"], first_counts = columns.T
            records["delivery_count"] = np.where(latest_counts < 0, first_counts, latest_counts)
        return records

    def move(self, number):
        if number not in self.moved:
            messages = self.chunks.read("messages", number, list[OldMessage])
            self.chunks.rows.filter(kind="messages", first=number).delete()
            slots = [msgspec.structs.astuple(one.raw) if one.has_content else None for one in messages]
            first = self.tables.write_segment(self.key, slots).pk * SLOTS
            self.moved[number] = np.array(
                [
                    (first + slot, 0 if one.has_content else ERASED, to_count_column(one.delivery_count))
                    for slot, one in enumerate(messages)
                ]
            )
        return self.moved[number]


def convert_peek(tables, scan, chunks):
    messages = PeekedMessages(tables, scan, chunks)
    index = chunks.read("index") if scan.is_ready else None
    draft = chunks.read("draft") if chunks.rows.filter(kind="draft").exists() else None
    records = messages.load_records(index) if index else np.zeros(0, RECORD)
    chunks.rows.filter(kind="draft").delete()
    if draft and draft["read"]:
        found = convert_draft(messages.load_records(draft["index"]), records)
        chunks.write("draft", 1, {"read": draft["read"], "packed": found.tobytes()})
    used = {segment[0] for segment in index["segments"]} if index else set()
    chunks.rows.filter(kind__in=["messages", "index", "fields"]).delete()
    for numbers in batched(set(chunks.rows.values_list("first", flat=True)) - used, 500):
        chunks.rows.filter(first__in=numbers).exclude(kind="draft").delete()
    if not messages.moved:
        tables.keys.filter(pk=messages.key.pk).delete()
    # A peek without a revision has no index yet.
    number = write_blocks(tables, chunks, index, records) if index else 0
    size = chunks.rows.aggregate(size=Sum(Length("sealed"), default=0))["size"]
    changes = {"version": "", "removals_state": "", "changes": int(bool(index)), "indexed_changes": 0}
    tables.scans.filter(pk=scan.pk).update(manifest=number, stored_bytes=size, removed=CONVERTED, **changes)


def convert_draft(drafted, indexed):
    """A draft can have another copy of an indexed message, if it merged segments."""
    drafted = drafted[drafted["removal"] == 0]
    drafted = drafted[np.argsort(drafted["position"], kind="stable")]
    unused = defaultdict(deque)
    is_unused = (indexed["removal"] == 0) & ~np.isin(indexed["origin"], drafted["origin"])
    for digest, origin in indexed[["digest", "origin"]][is_unused].tolist():
        unused[digest].append(origin)
    found = np.zeros(len(drafted), FOUND)
    found[list(FOUND.names)] = drafted[list(FOUND.names)]
    for row in np.flatnonzero(~np.isin(drafted["origin"], indexed["origin"])):
        if origins := unused.get(bytes(found["digest"][row])):
            found["origin"][row] = origins.popleft()
    return found


def renumber(column, values):
    """Keep the values that a block uses. The first one always stays."""
    used = np.union1d(column, np.zeros(1, column.dtype))
    column[:] = used.searchsorted(column)
    return [values[number] for number in used.tolist()]


def write_blocks(tables, chunks, index, records):
    """Return the number of the manifest's chunk."""
    reads = index["reads"]
    records["stored_ms"] = [reads.get(added, min(reads.values())) for added in records["added"].tolist()]
    records["route"] += 1
    routes = [NO_ROUTE, *map(msgspec.msgpack.encode, index["routes"])]
    number = chunks.rows.aggregate(last=Max("first", default=0))["last"]
    blocks = []
    start = 0
    for segments in batched(index["segments"], BLOCK_SEGMENTS):
        rows = records[start : start + sum(segment[1] for segment in segments)]
        start += len(rows)
        number += 1
        block = {
            "routes": renumber(rows["route"], routes),
            "tokens": renumber(rows["token"], index["tokens"] or [""]),
            "removals": renumber(rows["removal"], [None, *index["removals"]])[1:],
        }
        counts = Counter(rows["group"][rows["removal"] == 0].tolist())
        last_id = int(rows["origin"].max())
        rows["origin"][rows["text"] == ERASED] = -1
        chunks.write("block", number, block | {"packed": rows.tobytes()})
        chunks.write("tally", number, {group: [count] for group, count in counts.items()})
        blocks.append(
            {
                "version": "",
                "last_id": last_id,
                "number": number,
                "segments": segments,
                "group_numbers": np.unique(rows["group"]).tolist(),
                "count": counts.total(),
                "first_removal_ms": min((removal[1] for removal in block["removals"]), default=None),
            }
        )
    counts = Counter(records["group"][records["removal"] == 0].tolist())
    growth = dict(tables.groups.filter(scan=chunks.scan).values_list("number", "growth"))
    groups = {
        group: {"key": key, "kind": 0, "count": counts[group], "growth": {0: growth.get(group, 0)}}
        for group, key in enumerate(index["group_keys"])
    }
    manifest = {"first_revision": min(reads), "blocks": blocks, "groups": groups, "reads": reads}
    chunks.write("index", number + 1, manifest | {"regrouped": index["regrouped"]})
    return number + 1


class Migration(migrations.Migration):
    atomic = False
    dependencies = [("letters", "0047_one_store")]

    operations = [migrations.RunPython(convert, atomic=False)]
