"""Reports the channels whose publishes aren't being confirmed, whatever the cause."""

from collections.abc import Sequence

import msgspec
import numpy as np

from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.detection.clients.queues import find_queues_of_user, pair_with_vhost
from brokers.detection.clients.reading import quote_names
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.finding import Finding
from brokers.metrics.exits import frames as polls
from brokers.metrics.exits.routes import get_exit_settings
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.polling.models import PollState
from brokers.polling.responses.channels import Publisher, decode_publishers
from brokers.registry.slots import KnownObject
from brokers.status.details import get_queue_traits
from brokers.status.loss_evidence import ClusterHistory

_CODE = "publishes_unconfirmed"
# A gap must keep growing for this long.
_LASTING_MS = 60_000
# It is over once it hasn't grown for this long: while confirms arrive, or while nothing is published.
_RECOVERED_MS = 120_000
_IDLE_MS = 600_000
# The messages in flight are a smaller share of a healthy channel's publishes in that time.
_LEAST_SHARE = 0.1
_EVERY_MS = 14_000


class _Gap(msgspec.Struct):
    """A channel's counters when it last caught up, and at the latest listing."""

    first: Publisher
    last: Publisher
    since_ms: int
    grew_ms: int
    listings: int = 0
    is_open: bool = False
    queue: str = ""

    @property
    def growth(self) -> int:
        return self.last.missing - self.first.missing

    @property
    def published(self) -> int:
        return (self.last.published or 0) - (self.first.published or 0)


class _State(msgspec.Struct):
    listed_ms: int = 0
    gaps: dict[str, _Gap] = {}


def _detect(context: Context) -> Result:
    state = context.load_state(_State)
    stored = PollState.objects.filter(broker=context.broker).values_list("publishers", flat=True).first()
    listing = decode_publishers(stored or b"")
    if listing.at_ms is None and context.now_ms - state.listed_ms > _IDLE_MS:
        faults = (one.get_identity(context.broker.pk) for one in context.previous)
        return Result(
            endings=dict.fromkeys(faults, "Warren can no longer list the channels."), state=_State(), every_ms=_EVERY_MS
        )
    if listing.at_ms is None or listing.at_ms == state.listed_ms:
        return Result(list(context.previous), every_ms=_EVERY_MS)
    # A publisher that has reconnected may still be failing.
    gaps = {
        name: gap for name, gap in state.gaps.items() if gap.is_open and listing.at_ms - gap.grew_ms < _RECOVERED_MS
    }
    gaps |= {one.channel: _follow(state.gaps.get(one.channel), one, listing.at_ms) for one in listing.behind}
    new = [gap for gap in gaps.values() if not gap.is_open and _is_lasting(gap)]
    if new and listing.at_ms >= ClusterHistory(context.snapshot).settled_ms:
        for vhost in {gap.last.vhost for gap in new}:
            _open_gaps(context.snapshot, vhost, [gap for gap in new if gap.last.vhost == vhost])
    by_object: dict[tuple[str, str], list[_Gap]] = {}
    for gap in gaps.values():
        if gap.is_open:
            by_object.setdefault((gap.last.vhost, gap.queue), []).append(gap)
    findings = [_build_finding(context, *key, own) for key, own in by_object.items()]
    return Result(findings, state=_State(listing.at_ms, gaps), every_ms=_EVERY_MS)


def _follow(gap: _Gap | None, channel: Publisher, at_ms: int) -> _Gap:
    fresh = _Gap(channel, channel, at_ms, at_ms)
    if gap is None:
        return fresh
    confirmed = channel.confirmed - gap.last.confirmed
    growth = channel.missing - gap.last.missing
    if growth >= max(1, _LEAST_SHARE * (growth + confirmed)) or (channel.unconfirmed and not confirmed):
        gap.grew_ms = at_ms
        gap.listings += 1
    elif not gap.listings or channel.missing <= gap.first.missing:
        return fresh
    gap.last = channel
    return gap if at_ms - gap.grew_ms < (_RECOVERED_MS if confirmed else _IDLE_MS) else fresh


def _is_lasting(gap: _Gap) -> bool:
    is_long = gap.listings >= 3 and gap.grew_ms - gap.since_ms >= _LASTING_MS
    return is_long and gap.growth >= _LEAST_SHARE * gap.published


def _open_gaps(snapshot: LatestSnapshot, vhost: str, gaps: Sequence[_Gap]) -> None:
    """Open the gaps of one vhost, unless a queue that is full or down explains them and has its own problem."""
    queues = [queue for queue in snapshot.table(Kind.QUEUE).objects if queue.vhost == vhost]
    lost = analyze_snapshot(snapshot).lost
    rejected = sum(lost[one.slot] for one in queues if one.slot in lost and get_exit_settings(one).rejects_when_full)
    rate = sum(1000 * gap.growth / (gap.grew_ms - gap.since_ms) for gap in gaps)
    running = [queue for queue in queues if not get_queue_traits(queue).broken]
    name = _find_queue(snapshot, [queue for queue in running if queue.slot not in lost], rate)
    if name or not (0 < rate <= 2 * rejected or len(running) < len(queues)):
        for gap in gaps:
            gap.is_open = True
            gap.queue = name if gap.growth else ""


def _find_queue(snapshot: LatestSnapshot, queues: Sequence[KnownObject], rate: float) -> str:
    """Return the only queue that counts about as many publishes without delivering or storing them."""
    slots = np.array([queue.slot for queue in queues], dtype=np.uint32)
    frames = [frame for frame in polls.select_counted(snapshot.recent) if snapshot.at_ms - frame.at_ms <= _LASTING_MS]
    if len(frames) < 2 or not rate:
        return ""
    stored = polls.read_queues(frames[-1], slots, TOTAL) - polls.read_queues(frames[0], slots, TOTAL)
    published = polls.count_increase(frames, slots, "published")
    missing = published - polls.count_outflow(frames, slots) - stored
    expected = rate * (frames[-1].at_ms - frames[0].at_ms) / 1000
    # A busy queue's counters can be several seconds of traffic apart.
    least_missing = np.maximum(published / 4, max(expected / 2, 3))
    rows = np.flatnonzero(missing >= least_missing).tolist()
    matches = [queues[row] for row in rows if get_exit_settings(queues[row]).ttl_s == np.inf]
    return matches[0].name if len(matches) == 1 else ""


def _build_finding(context: Context, vhost: str, queue: str, gaps: Sequence[_Gap]) -> Finding:
    waiting = sum(gap.last.unconfirmed or 0 for gap in gaps)
    count = max(sum(gap.growth for gap in gaps), waiting)
    clients = quote_names([gap.last.client or gap.last.user or gap.last.connection for gap in gaps])
    outcome = "RabbitMQ hasn’t responded" if 2 * waiting > count else "RabbitMQ is nacking the publishes"
    users = set() if queue else {gap.last.user or "" for gap in gaps}
    return Finding(
        code=_CODE,
        kind="queue" if queue else "vhost",
        vhost=vhost,
        name=queue or vhost,
        severity=Severity.CRITICAL if any(2 * gap.growth >= gap.published for gap in gaps) else Severity.WARNING,
        title="Publishes aren’t being confirmed",
        detail=f"No confirm for {format_quantity(count, 'message')} from {clients}. {outcome}.",
        advice="Check the publisher’s log and RabbitMQ’s log. If its queues are healthy, reconnect the publisher: "
        "a channel can keep using a replica that no longer exists.",
        since_ms=min(gap.since_ms for gap in gaps),
        messages=count,
        queues=pair_with_vhost(
            vhost, (name for user in users for name in find_queues_of_user(context.broker, vhost, user))
        ),
        weight=55,
    )


DETECTOR = Detector(name="confirms", label="Publisher confirm check", detect=_detect)
