"""What the dead-letter queues of a broker hold, and which of them grow. Works on one snapshot alone."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.health.details import traits
from brokers.series.current import aligned
from brokers.series.latest_snapshot import TOTAL, LatestSnapshot
from brokers.series.metrics import Kind

# A queue grows that holds more letters than so long ago; where less is known, than at the first that is.
_SPAN_MS, _LEAST_MS = 600_000, 60_000


@dataclass(frozen=True, slots=True)
class DeadLetters:
    """Messages in the dead-letter queues of one vhost, those included that somebody has taken and not acknowledged.

    `letters` is NaN where one of the queues does not report, `known` what the others hold; `queues` is how many are
    known to hold some. `growing` of the queues hold `grown` letters more, together, than `span_s` seconds before;
    `fastest` grew most.
    """

    vhost: str
    queues: int
    letters: float
    known: float = 0.0
    growing: int = 0
    grown: float = 0.0
    span_s: float = 0.0
    fastest: str = ""


def dead_letters(snapshot: LatestSnapshot) -> tuple[DeadLetters, ...]:
    """Return what the dead-letter queues of each vhost hold, where that is something or unknown."""
    table = snapshot.table(Kind.QUEUE)
    total = table.column("ready") + np.nan_to_num(table.column("unacked")) + np.nan_to_num(table.column("held_back"))
    filled = np.flatnonzero(~(total <= 0))
    rows = np.array([row for row in filled.tolist() if traits(table.objects[row]).holds_letters], dtype=np.intp)
    grown, span_s = _grown(snapshot, rows, total[rows])
    vhosts = np.array([table.objects[row].vhost for row in rows.tolist()], dtype=object)
    by_vhost = []
    for vhost in dict.fromkeys(vhosts.tolist()):
        here = np.flatnonzero(vhosts == vhost)
        more = grown[here]
        by_vhost.append(
            DeadLetters(
                vhost=vhost,
                queues=int((total[rows[here]] > 0).sum()),
                letters=float(total[rows[here]].sum()),
                known=float(np.nansum(total[rows[here]])),
                growing=int((more > 0).sum()),
                grown=float(more[more > 0].sum()),
                span_s=span_s,
                fastest=table.objects[rows[here[int(more.argmax())]]].name,
            )
        )
    return tuple(by_vhost)


def _grown(
    snapshot: LatestSnapshot, rows: NDArray[np.intp], now: NDArray[np.float64]
) -> tuple[NDArray[np.float64], float]:
    """Return by how many letters queues grew, 0 where that is unknown, and over how many seconds."""
    past = [frame for frame in snapshot.spark_frames if frame.at_ms <= snapshot.at_ms - _LEAST_MS]
    if not past or not len(rows):
        return np.zeros(len(rows)), 0.0
    then = next((frame for frame in reversed(past) if frame.at_ms <= snapshot.at_ms - _SPAN_MS), past[0])
    table = snapshot.table(Kind.QUEUE)
    before = aligned(then.table(Kind.QUEUE), table.slots[rows], TOTAL)
    born = np.array([table.objects[row].first_seen_ms > then.at_ms for row in rows.tolist()], dtype=np.bool_)
    before = np.where(np.isnan(before) & born, 0.0, before)
    # The past is kept with seven digits.
    return np.nan_to_num(now.astype(np.float32) - before), (snapshot.at_ms - then.at_ms) / 1000
