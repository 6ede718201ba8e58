"""Links the attempts of a message. That takes both a replay's record and an equal body.

Different messages can have equal bodies, and a consumer can copy a replay's headers to the messages that it publishes.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

import numpy as np

from brokers.jobs.models import Job
from brokers.messages.content.replay_headers import MOVED, read_publish_id
from brokers.messages.identity import hash_message, hash_original_body
from brokers.messages.index import store
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import iter_messages
from brokers.messages.ledger import ledger
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.models import RepeatFailure, Scan
from brokers.messages.store.undo_copies import iter_undo_copies


def load_failure_ids(job_id: int) -> set[bytes]:
    """Return the IDs by which Warren recognized a job's messages when they failed again."""
    rows = RepeatFailure.objects.filter(job_id=job_id, is_certain=True)
    ids = set(map(bytes, rows.values_list("message_id", flat=True)))
    sent = ledger.iter_logged_messages(job_id, ledger.ARRIVED) if ids else ()
    # If several messages share their library's ID, it doesn't show which one came back.
    return ids - {body_id for body_id, count in Counter(line.entry.body_id for line in sent).items() if count > 1}


def iter_scanned_failures(scans: Iterable[Scan], tokens: Collection[str]) -> Iterator[store.StoredMessage]:
    """Yield the scanned messages that the replays with these tokens have sent. Raises ScanUnavailableError."""
    for scan in scans:
        index = load_index(scan)
        numbers = [number for number, token in enumerate(index.tokens) if token and token.removeprefix(MOVED) in tokens]
        rows = np.flatnonzero(np.isin(index.records["token"], numbers)).tolist()
        yield from (message for message in iter_messages(scan, index, rows) if message.has_content)


@store.retry_if_rescanned
def count_returned_originals(job_id: int) -> Counter[bytes]:
    """Count a job's undo copies whose replayed message is known to have failed again, by digest."""
    job = Job.objects.get(pk=job_id)
    spec = parse_replay_spec(job.params)
    scans = store.get_usable_scans().filter(broker=spec.target_broker_id or job.broker_id, vhost=spec.target_vhost)
    scanned = (message.raw for message in iter_scanned_failures(filter(store.can_decrypt, scans), {spec.token}))
    failures = {(read_publish_id(raw.properties), hash_original_body(raw.properties, raw.body)) for raw in scanned}
    # Where a scan has the failed message, its body decides.
    ids = load_failure_ids(job_id) - {publish_id for publish_id, _ in failures}
    if not ids and not failures:
        return Counter()
    copies: Counter[bytes] = Counter()
    bodies = {}
    for _, message in iter_undo_copies(job_id):
        digest = hash_message(message)
        copies[digest] += 1
        bodies[digest] = hash_original_body(message.properties, message.body)
    returned: Counter[bytes] = Counter()
    for line in ledger.iter_logged_messages(job_id, ledger.ARRIVED):
        entry = line.entry
        is_scanned = (entry.publish_id, entry.sent_body or bodies.get(entry.digest)) in failures
        if (entry.publish_id and is_scanned) or entry.publish_id in ids or entry.body_id in ids:
            returned[entry.digest] += 1
    return returned & copies
