"""Simulated queues, minute by minute: daily and weekly cycles, batch jobs, deploys and planted outages."""

import datetime as dt
from dataclasses import dataclass
from zoneinfo import ZoneInfo

import numpy as np

DAY, WEEK = 1440, 7 * 1440
# Berlin sets its clocks back on October 25, in the fifth week.
START = dt.datetime(2026, 9, 21, tzinfo=dt.UTC)
ZONE = ZoneInfo("Europe/Berlin")
SHARES = {"steady": 0.25, "daily cycle": 0.35, "office hours": 0.15, "batch": 0.15, "sparse": 0.10}
OUTAGES_PER_WEEK = 0.3


@dataclass(frozen=True)
class Outage:
    """A planted outage. `fault` is `publishers` or `consumers`, and the times are minutes from START."""

    queue: int
    fault: str
    start: int
    end: int


@dataclass(frozen=True)
class Traffic:
    """Each queue's pattern, its metrics as queues × minutes, and the outages."""

    patterns: list[str]
    metrics: dict[str, np.ndarray]
    outages: list[Outage]


def simulate(queues: int, weeks: int, seed: int) -> Traffic:
    """Simulate queues. Outages start after the first week, which has no usual range."""
    random = np.random.default_rng(seed)
    utc = np.arange(weeks * WEEK)
    hours = [(START + dt.timedelta(hours=hour)).astimezone(ZONE).utcoffset() for hour in range(len(utc) // 60)]
    local = utc + np.repeat([offset // dt.timedelta(minutes=1) for offset in hours], 60)
    patterns = random.choice(list(SHARES), queues, p=list(SHARES.values())).tolist()
    rates, lags, outages = [], [], []
    for queue, pattern in enumerate(patterns):
        expected, capacity = _compute_expected_rates(random, pattern, utc, local)
        published = random.poisson(expected * _generate_variation(random, len(utc))).astype(float)
        consumable = np.full(len(utc), capacity)
        # A deploy stops the consumers for up to three minutes, about once a day. It must not alert.
        for start in random.integers(0, len(utc), 7 * weeks):
            consumable[start : start + random.integers(1, 4)] = 0
        for outage in _generate_outages(random, queue, expected):
            (published if outage.fault == "publishers" else consumable)[outage.start : outage.end] = 0
            outages.append(outage)
        rates.append(published / 60)
        lags.append(_compute_lag(published, consumable))
    return Traffic(patterns, {"publish_rate": np.array(rates), "time_lag": np.array(lags)}, outages)


def _compute_expected_rates(random: np.random.Generator, pattern: str, utc: np.ndarray, local: np.ndarray) -> tuple:
    """Return the expected messages in each minute, and how many the consumers can process per minute."""
    peak = 60 * 10 ** random.uniform(-1, 2.3)
    hour, weekend = local % DAY / 60, local // DAY % 7 >= 5
    if pattern == "steady":
        shape = np.ones(len(utc))
    elif pattern == "daily cycle":
        night = random.uniform(0.1, 0.5)
        shape = night + (1 - night) * (1 + np.cos((hour - random.uniform(11, 20)) * np.pi / 12)) / 2
        shape *= np.where(weekend, random.uniform(0.3, 1), 1)
    elif pattern == "office hours":
        opens = random.uniform(6, 9)
        shape = np.clip(np.minimum(hour - opens, opens + 11 - hour), 0, 1) * ~weekend
        shape += random.choice([0, 0.02])
    elif pattern == "sparse":
        peak, shape = 10 ** random.uniform(-1.5, 0.3), np.ones(len(utc))
    else:
        # Half of the jobs follow local time. Their consumers fall behind, so lag is normal during a job.
        return peak * _simulate_batch_jobs(random, local if random.random() < 0.5 else utc), peak * random.uniform(
            0.5, 1
        )
    return peak * shape, max(peak * random.uniform(3, 6), 10)


def _simulate_batch_jobs(random: np.random.Generator, clock: np.ndarray) -> np.ndarray:
    period = random.choice([60, DAY, DAY, WEEK])
    length = random.uniform(3, 10) if period == 60 else random.uniform(15, 90)
    running = np.zeros(len(clock))
    for scheduled in np.flatnonzero(clock % period == random.integers(period)):
        start = scheduled + random.integers(0, 3 if period == 60 else 20)
        running[start : start + round(length * random.uniform(0.8, 1.25))] = 1
    return running


def _generate_variation(random: np.random.Generator, minutes: int) -> np.ndarray:
    """Return a factor per minute: busy and quiet days (15%), hours (10%) and minutes (10%), and 2% growth a week."""
    at = np.arange(minutes)
    log = 0.02 * at / WEEK + random.normal(0, 0.1, minutes)
    for period, spread in ((DAY, 0.15), (60, 0.1)):
        knots = np.arange(0, minutes + period, period)
        log += np.interp(at, knots, random.normal(0, spread, len(knots)))
    return np.exp(log)


def _generate_outages(random: np.random.Generator, queue: int, expected: np.ndarray) -> list[Outage]:
    """Plant outages of 30 to 120 minutes at random times. One that would affect under 30 messages isn't planted."""
    outages: list[Outage] = []
    count = random.poisson(OUTAGES_PER_WEEK * (len(expected) / WEEK - 1))
    for start in np.sort(random.integers(WEEK + DAY // 8, len(expected) - DAY, count)).tolist():
        if expected[start : start + 15].sum() >= 30 and not (outages and start < outages[-1].end + DAY // 2):
            fault = str(random.choice(["publishers", "consumers"]))
            outages.append(Outage(queue, fault, start, start + int(random.integers(30, 121))))
    return outages


def _compute_lag(published: np.ndarray, consumable: np.ndarray) -> np.ndarray:
    """Return the age in seconds of the oldest message at the end of each minute."""
    arrived = np.cumsum(published)
    net = np.cumsum(published - consumable)
    backlog = net - np.minimum(np.minimum.accumulate(net), 0)
    oldest = np.minimum(np.searchsorted(arrived, arrived - backlog, side="right"), len(arrived) - 1)
    later = (arrived[oldest] - (arrived - backlog)) / np.maximum(published[oldest], 1)
    return np.where(backlog >= 1, (np.arange(len(arrived)) - oldest + later) * 60, 0).round()
