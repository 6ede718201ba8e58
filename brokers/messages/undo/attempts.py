"""Links the attempts of a message by what Warren’s replays recorded. Equal bodies or message IDs link nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

import numpy as np

from brokers.jobs.models import Job
from brokers.messages.identity import hash_message
from brokers.messages.models import RepeatFailure, Scan
from brokers.messages.replay import ledger
from brokers.messages.replay.dead_lettered_again import read_replay_id
from brokers.messages.replay.outgoing import REPLAY_KEY, read_own_header, read_publish_id
from brokers.messages.replay.spec import parse_replay_spec
from brokers.messages.scans import store
from brokers.messages.scans.index import load_index
from brokers.messages.scans.segments import iter_messages
from brokers.messages.undo.copies import iter_undo_copies


def read_replay_key(properties: bytes) -> bytes:
    """Return the key that a message keeps through all its replays, unless it was inherited from another message."""
    return read_own_header(properties, REPLAY_KEY) if read_replay_id(properties) else b""


def load_failure_ids(job_id: int) -> set[bytes]:
    """Return the IDs by which Warren recognized a job's messages when they failed again."""
    rows = RepeatFailure.objects.filter(job_id=job_id, is_certain=True)
    ids = set(map(bytes, rows.values_list("message_id", flat=True)))
    sent = ledger.iter_logged_messages(job_id, ledger.ARRIVED) if ids else ()
    # If several messages share their library's ID, it doesn't show which one came back.
    return ids - {body_id for body_id, count in Counter(line.entry.body_id for line in sent).items() if count > 1}


def iter_scanned_failures(scans: Iterable[Scan], tokens: Collection[str]) -> Iterator[store.StoredMessage]:
    """Yield the scanned messages that failed after the replays with these tokens. Raises ScanUnavailableError."""
    for scan in scans:
        index = load_index(scan)
        numbers = [number for number, token in enumerate(index.tokens) if token and token in tokens]
        rows = np.flatnonzero(np.isin(index.records["token"], numbers)).tolist()
        yield from (message for message in iter_messages(scan, index, rows) if message.has_content)


@store.retry_if_rescanned
def count_returned_originals(job_id: int) -> Counter[bytes]:
    """Count a job's undo copies whose replayed message is known to have failed again, by digest."""
    job = Job.objects.get(pk=job_id)
    spec = parse_replay_spec(job.params)
    scans = store.get_usable_scans().filter(broker=spec.target.broker_id or job.broker_id, vhost=spec.target_vhost)
    scanned = iter_scanned_failures(filter(store.can_decrypt, scans), {spec.token})
    ids = (load_failure_ids(job_id) | {read_publish_id(message.raw.properties) for message in scanned}) - {b""}
    if not ids:
        return Counter()
    sent = (line.entry for line in ledger.iter_logged_messages(job_id, ledger.ARRIVED))
    returned = Counter(entry.digest for entry in sent if entry.publish_id in ids or entry.body_id in ids)
    return returned & Counter(hash_message(message) for _, message in iter_undo_copies(job_id))
