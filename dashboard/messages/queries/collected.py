"""Leads users and scripts from a collected queue, which is empty in RabbitMQ, to its messages."""

from django.db.models import Exists, OuterRef, QuerySet
from django.http import QueryDict

from brokers.core.units.plurals import format_message_count
from brokers.messages.followed.collected import get_collected_queues, is_collected
from brokers.messages.index.store import get_usable_scans
from brokers.messages.ledger.spec import Spec
from brokers.messages.models import Scan, ScanGroup, ScanKind
from brokers.messages.store.space import count_messages_by_queue
from dashboard.messages.queries.selected import read_param

PEEK_ADVICE = "Read them with `warren search`, or with the queue's /scan/messages?archived=true in the API."
_NOT_COLLECTED = (
    "Warren has stopped following this queue, so newer messages stay in RabbitMQ and are not included. "
    'Replay them with --no-from-archive, with `"inbox": false` in the API, or with from_archive=false in MCP.'
)
_REPLAY_ADVICE = 'Replay them with --from-archive, with `"inbox": true` in the API, or with from_archive in MCP.'


def count_collected(broker_id: int, vhost: str, queue: str) -> int | None:
    """Return None if the queue is not collected."""
    return count_messages_by_queue(broker_id)[vhost, queue] if is_collected(broker_id, vhost, queue) else None


def replays_from_archive(broker_id: int, vhost: str, queue: str, *, requested: bool | None = None) -> bool:
    """Unless the caller has chosen, a replay of a collected queue takes the collected messages."""
    return bool(count_collected(broker_id, vhost, queue)) if requested is None else requested


def describe_collected(broker_id: int, vhost: str, queue: str, advice: str) -> str:
    """Return a note for a script that reads the queue itself, or "" if the script misses nothing."""
    count = count_collected(broker_id, vhost, queue)
    if not count:
        return ""
    return f"Warren follows this queue. Not included: {format_message_count(count)} in Warren's archive. {advice}"


def describe_omitted_by_replay(broker_id: int, spec: Spec) -> str:
    """A replay reads either RabbitMQ or the archive. Return a note if the other has messages too."""
    if not spec.from_archive:
        count = count_messages_by_queue(broker_id)[spec.vhost, spec.queue]
        return f"Not included: {format_message_count(count)} in Warren's archive. {_REPLAY_ADVICE}" if count else ""
    stopped = get_collected_queues().filter(broker=broker_id, vhost=spec.vhost, queue=spec.queue).exclude(reason="")
    return _NOT_COLLECTED if stopped.exists() else ""


def get_current_scans() -> QuerySet[Scan]:
    """Return the usable scans, except those that still list messages of a queue that collecting has since emptied."""
    rows = get_collected_queues().filter(broker=OuterRef("broker"), vhost=OuterRef("vhost"), queue=OuterRef("queue"))
    was_emptied = Exists(rows.filter(drained_ms__gt=OuterRef("scanned_ms")))
    has_messages = Exists(ScanGroup.objects.filter(scan=OuterRef("pk"), count__gt=0))
    return get_usable_scans().exclude(was_emptied, has_messages, kind=ScanKind.PEEK)


def means_collected_messages(broker_id: int, params: QueryDict) -> bool:
    """Return whether a link to a queue's scanned messages, such as an old notification's, should open its archive."""
    vhost = read_param(params, "vhost")
    name = read_param(params, "name")
    if "archived" in params or not is_collected(broker_id, vhost, name):
        return False
    scans = get_current_scans().filter(broker=broker_id, vhost=vhost, queue=name, kind=ScanKind.PEEK)
    queued = ScanGroup.objects.filter(scan__in=scans.values("pk"), count__gt=0)
    if key := read_param(params, "group"):
        queued = queued.filter(group__key=key)
    return not queued.exists()
