"""Records and replays a run's polls, and compares their consumer lag with the true message ages."""

from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import numpy as np

from brokers.metrics.counters.statistics_interval import QueueCounters
from brokers.metrics.lag.time_lag import LagModel, LagSource, compute_lag
from brokers.metrics.lag.time_lag_tracker import does_queue_requeue_at_tail
from brokers.metrics.series.codec import decode_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.registry import slots
from brokers.registry.models import Broker
from tests.support.traffic.aged_load import MessageTimes

POLL_S = 5.0
# RabbitMQ's queue depths can be this old, so they describe some point within this interval.
BEAT_S = 5.0
FIGURES = ("ready", "unacked", "published", "delivered", "acknowledged", "redelivered", "time_lag", "lag_source")


class LagRecording(msgspec.Struct):
    """A run's polled queue metrics and the true message times.

    `figures` is indexed by metric, poll and queue, with None for unknown values. `entered` and `left` hold each
    message's Unix times by queue, with None if the message never left.
    """

    version: str
    queues: list[str]
    at_ms: list[int]
    figures: dict[str, list[list[float | None]]]
    entered: dict[str, list[float]]
    left: dict[str, list[float | None]]
    # Queues that requeue messages at their tail.
    unordered: list[str] = []

    @property
    def truth(self) -> MessageTimes:
        """The true message times, as arrays."""
        return MessageTimes(
            {name: np.array(times) for name, times in self.entered.items()},
            {name: np.array([np.inf if at is None else at for at in times]) for name, times in self.left.items()},
        )


@dataclass
class LagAccuracy:
    """The accuracy of one queue's lag estimates, relative to a tolerance of one poll interval + 5%."""

    queue: str
    moments: int = 0
    within: int = 0
    # Estimates that match the true age at some point in the previous statistics interval.
    within_a_beat: int = 0
    # Estimates within two statistics intervals + 10% of the true age, now or during the previous two intervals.
    within_two_beats: int = 0
    # The highest true age.
    oldest_s: float = 0.0
    unknown: int = 0
    # Estimates that are only a lower bound.
    at_least: int = 0
    # Estimates marked as approximate, and how many of the others are within the tolerance.
    about: int = 0
    sure_within: int = 0
    sure_within_a_beat: int = 0
    # Polls that had the queue's counters.
    read: int = 0
    worst_s: float = 0.0
    worst_share: float = 0.0
    worst_beat: float = 0.0
    lines: list[str] = field(default_factory=list)


def build_recording(broker: Broker, version: str, vhost: str, truth: MessageTimes) -> LagRecording:
    """Combine a broker's stored queue metrics with the true message times."""
    directory = slots.ObjectIndex(broker.id)
    directory.refresh()
    queues = sorted(truth.entered)
    places = [directory.get_object_id(Kind.QUEUE, vhost, name) for name in queues]
    found = LagRecording(
        version,
        queues,
        [],
        {name: [] for name in FIGURES},
        {name: times.tolist() for name, times in truth.entered.items()},
        {name: [at if np.isfinite(at) else None for at in times.tolist()] for name, times in truth.left.items()},
    )
    live = not version.startswith("3.")
    found.unordered = [
        name
        for name, slot in zip(queues, places, strict=True)
        if slot is not None and does_queue_requeue_at_tail(directory.by_slot[Kind.QUEUE][slot].detail, live=live)
    ]
    for at_ms, payload in Snapshot.objects.filter(broker=broker).order_by("id").values_list("at_ms", "payload"):
        table = decode_snapshot(payload, (Kind.QUEUE,)).table(Kind.QUEUE)
        found.at_ms.append(at_ms)
        for name, rows in found.figures.items():
            told = [float("nan") if slot is None else table.value(slot, name) for slot in places]
            rows.append([None if np.isnan(value) else value for value in told])
    return found


def save_recordings(records: list[LagRecording], file: Path) -> None:
    """Write recordings to a JSON file."""
    file.write_bytes(msgspec.json.encode(records))


def load_recordings(file: Path) -> list[LagRecording]:
    return msgspec.json.decode(file.read_bytes(), type=list[LagRecording])


def recompute_lag(found: LagRecording) -> LagRecording:
    """Return the recording with its consumer lag recomputed from the polled metrics."""
    ages = LagModel()
    figures = {name: np.array(rows, dtype=np.float64) for name, rows in found.figures.items()}
    lags, sources = [], []
    for place, at_ms in enumerate(found.at_ms):
        now = {name: rows[place] for name, rows in figures.items()}
        there = np.flatnonzero(~np.isnan(now["ready"]))
        reading = QueueCounters(
            at_ms,
            there.astype(np.uint32),
            (now["ready"] + now["unacked"])[there],
            now["published"][there],
            now["acknowledged"][there],
            not found.version.startswith("3."),
            now["unacked"][there],
            now["redelivered"][there],
        )
        unordered = np.array([name in found.unordered for name in found.queues])
        lag = compute_lag(ages, reading, unordered=unordered[there])
        row, source = np.full(len(found.queues), np.nan), np.full(len(found.queues), np.nan)
        row[there], source[there] = np.round(lag.time_lag, 1), lag.source
        lags.append([None if np.isnan(value) else value for value in row.tolist()])
        sources.append([None if np.isnan(value) else value for value in source.tolist()])
    return msgspec.structs.replace(found, figures={**found.figures, "time_lag": lags, "lag_source": sources})


def evaluate_lag(found: LagRecording) -> list[LagAccuracy]:
    """Compare each lag estimate with the true age of the queue's oldest message.

    Polls are skipped until a queue's counters have been read twice, because its rates are unknown before that. Counters
    are read less often from a slow broker.
    """
    truth = found.truth
    verdicts = [LagAccuracy(name) for name in found.queues]
    begins = min((float(values.min()) for values in truth.entered.values() if len(values)), default=0.0)
    ends = max((float(values[np.isfinite(values)].max(initial=0)) for values in truth.left.values()), default=0.0)
    figures = {name: np.array(rows, dtype=np.float64) for name, rows in found.figures.items()}
    for moment, at_ms in enumerate(found.at_ms):
        at = at_ms / 1000.0
        if not begins <= at <= ends:
            continue
        for place, verdict in enumerate(verdicts):
            now = {name: float(rows[moment, place]) for name, rows in figures.items()}
            settled = verdict.read >= 2
            verdict.read += not np.isnan(now["published"])
            if settled:
                _score_estimate(verdict, truth, at, now, at - begins)
    return verdicts


def _score_estimate(
    verdict: LagAccuracy, truth: MessageTimes, at: float, now: dict[str, float], since_s: float
) -> None:
    told, true = now["time_lag"], truth.age_s(verdict.queue, at)
    seen = (
        f"{since_s:6.1f} T={now['ready'] + now['unacked']:6.0f} U={now['unacked']:4.0f} P={now['published']:6.0f} "
        f"D={now['delivered']:6.0f} A={now['acknowledged']:6.0f}"
    )
    verdict.moments += 1
    if np.isnan(told):
        verdict.unknown += 1
        verdict.lines.append(f"{seen} unknown, true {true:.1f}")
        return
    allowed = POLL_S + 0.05 * true
    off = abs(told - true)
    if now["lag_source"] == LagSource.AT_LEAST:
        verdict.at_least += 1
        off = 0.0 if told <= true + allowed else off
    share = off / allowed
    # The true ages during the previous interval, when the broker may have emitted its statistics.
    past = [truth.age_s(verdict.queue, at - back) for back in np.arange(0.0, BEAT_S + 0.01, 0.25)]
    beat = min(abs(told - age) / (POLL_S + 0.05 * age) for age in past)
    # Accept any value between two true ages in the interval.
    if min(past) <= told <= max(past):
        beat = 0.0
    longer = [truth.age_s(verdict.queue, at - back) for back in np.arange(0.0, 2 * BEAT_S + 0.01, 0.5)]
    slack = 2 * BEAT_S + 0.1 * true
    verdict.within_two_beats += off <= slack or min(longer) - slack <= told <= max(longer) + slack
    verdict.oldest_s = max(verdict.oldest_s, true)
    about = now["lag_source"] == LagSource.ABOUT
    verdict.about += about
    verdict.sure_within += share <= 1.0 and not about
    verdict.within += share <= 1.0
    verdict.within_a_beat += min(beat, share) <= 1.0
    verdict.sure_within_a_beat += min(beat, share) <= 1.0 and not about
    if share > verdict.worst_share:
        verdict.worst_share, verdict.worst_s = share, off
    verdict.worst_beat = max(verdict.worst_beat, min(beat, share))
    flag = "" if share <= 1.0 else "  **" if min(beat, share) > 1.0 else "  *"
    verdict.lines.append(
        f"{seen} told {told:6.1f} true {true:6.1f} source {now['lag_source']:.0f} share {share:5.2f}{flag}"
    )
