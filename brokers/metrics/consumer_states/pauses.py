"""Learns how long each queue's messages normally wait with no progress, without learning from outages."""

from dataclasses import dataclass, fields

import numpy as np

from brokers.core.arrays import Flags, Floats, maximum

# A shorter pause can't be told from RabbitMQ's reporting delay.
SHORTEST_S = 10.0
# A pause is a problem after this long at the earliest, so that a restart isn't one. Without a known pace, it is longer.
GRACE_S, FIRST_GRACE_S = 90.0, 150.0
# A queue that is worked without a pause for this long, and for a quarter of the pause in question, doesn't pause.
_STEADY_S = 45.0


@dataclass(frozen=True, slots=True)
class Pauses:
    """One kind of pause, with one element per queue. Durations are in seconds. The methods modify the arrays."""

    # The current pause, and the time for which the queue was worked steadily before it.
    current: Floats
    steady: Floats
    # The normal pause (0 if there is none), the normal steady time before it, and the number of observations.
    usual: Floats
    usual_steady: Floats
    samples: Floats
    # The last pause that wasn't accepted as normal, the steady time before it, and how often it has recurred on time.
    odd: Floats
    odd_steady: Floats
    repeats: Floats

    @property
    def grace_s(self) -> Floats:
        """The shortest pause that can be a problem."""
        is_known = (self.samples >= 2) | ((self.samples == 0) & (self.steady >= 15))
        return np.where(is_known, GRACE_S, FIRST_GRACE_S)

    @property
    def longest_s(self) -> Floats:
        """The longest pause to allow. Rare short pauses, such as deploys, must not delay the report of an outage."""
        is_rare = (self.usual <= FIRST_GRACE_S) & (self.usual_steady > 4 * self.usual)
        return np.where(is_rare, FIRST_GRACE_S + SHORTEST_S, np.inf)

    def learn(self, ended: Flags, allowed_s: Floats) -> Flags:
        """Learn from the pauses that have just ended, and return a mask of those that were outages."""
        outages = np.zeros(len(ended), dtype=np.bool_)
        rows = np.flatnonzero(ended)
        if not len(rows):
            return outages
        pause, steady, odd = self.current[rows], self.steady[rows], self.odd[rows]
        least_steady = maximum(_STEADY_S, pause / 4)
        mostly_paused = steady < least_steady
        on_time = _are_similar(pause, odd, 1.2) & _are_similar(pause + steady, odd + self.odd_steady[rows], 1.1)
        repeats = np.where(on_time, self.repeats[rows] + 1, 0)
        is_normal = (
            (pause <= allowed_s[rows])
            | (mostly_paused & (self.samples[rows] < 2))
            | (_are_similar(pause, odd, 2) & (mostly_paused | ((pause <= FIRST_GRACE_S) & (steady <= 3600))))
            | (repeats >= 2)
        )
        normal = rows[is_normal]
        for usual, latest in ((self.usual, pause), (self.usual_steady, steady)):
            observed = latest[is_normal]
            decayed = 0.9 * usual[normal]
            usual[normal] = maximum(observed, decayed)
        self.samples[normal] += 1
        self.odd[rows], self.odd_steady[rows], self.repeats[rows] = np.where(is_normal, 0, pause), steady, repeats
        self.steady[rows] = 0
        outages[rows] = ~is_normal
        return outages

    def add_steady_time(self, seconds: Floats) -> None:
        """Count time without a pause, and forget the pauses of the queues that no longer have any."""
        self.steady[:] += seconds
        needed_s = maximum(self.usual / 4, 3 * self.usual_steady)
        needed_s = maximum(_STEADY_S, needed_s)
        settled = self.steady >= needed_s
        self.usual[settled], self.usual_steady[settled], self.samples[settled] = 0, 0, 2


PAUSE_FIELDS = tuple(field.name for field in fields(Pauses))


def get_pauses(columns: dict[str, Floats], kind: str) -> Pauses:
    """Return a view of the columns for one kind of pause."""
    return Pauses(*(columns[f"{kind}.{name}"] for name in PAUSE_FIELDS))


def _are_similar(one: Floats, other: Floats, factor: float) -> Flags:
    return (one <= factor * other) & (other <= factor * one)
