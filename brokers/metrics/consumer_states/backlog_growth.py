"""Tells a backlog that keeps growing, although it is being consumed, from a burst that drains."""

import numpy as np

from brokers.core.arrays import Flags, Floats, maximum
from brokers.metrics.consumer_states.queue_trends import QueueChanges

GROWTH_COLUMNS = (
    # The backlog before the rise, its highest value, the time since then, and the normal time between two highs.
    *("base", "peak", "peak_age", "peak_gap"),
    # The number of clear steps upward, and the backlog, age and publish rate of the last one.
    *("steps", "step", "step_age", "step_rate"),
    # The size and publish rate of the largest recent rise that ended because publishers slowed down.
    *("burst", "burst_rate"),
    # The publish rate before the rise, the time since the first step, and whether the rise was waited out as a surge.
    *("base_rate", "rise_age", "surge"),
    "growing",
)
# Four steps that are 30 s apart take 90 s. Polls can be early.
_STEPS, _STEP_S = 4, 28.0
_FORGET_S = 600.0
# A surge of four minutes is no problem. One that continues has no further delay, so it notifies within five.
_SURGE_S = 252.0


def track_growth(
    p: dict[str, Floats],
    now: QueueChanges,
    backlog: Floats,
    pace_s: Floats,
    elapsed_s: float,
    trends: dict[str, Floats],
) -> Flags:
    """Update the growth columns, and return a mask of the queues whose consumers are too slow."""
    publish_rate = trends["in_pace"]
    # A backlog that was there before the first poll is not a rise.
    first = np.flatnonzero(now.has_figures & np.isnan(now.grew) & (p["peak"] == 0))
    for name in ("base", "peak", "step"):
        p[name][first] = backlog[first]
    is_calm = (backlog - p["base"] <= now.noise) & (publish_rate >= 0)
    p["base_rate"] += np.where(is_calm, min(elapsed_s / 60, 0.5) * (publish_rate - p["base_rate"]), 0)
    rows = np.flatnonzero(now.has_figures & ((backlog != p["base"]) | (backlog != p["peak"])))
    g = {name: p[name][rows] for name in GROWTH_COLUMNS}
    level, pace, noise, rate = backlog[rows], pace_s[rows], now.noise[rows], np.nan_to_num(publish_rate[rows])
    g["peak_age"] += elapsed_s
    g["step_age"] += elapsed_s

    drained = (level <= g["base"]) | (level <= 0.1 * g["peak"])
    drained |= (g["steps"] >= _STEPS) & (g["growing"] == 0) & (level <= (g["base"] + g["peak"]) / 2)
    burst = drained & (g["steps"] >= _STEPS - 1) & (rate < g["step_rate"] / 2)
    g["burst"][burst] *= 0.995
    burst &= g["peak"] - g["base"] > g["burst"]
    g["burst"][burst], g["burst_rate"][burst] = (g["peak"] - g["base"])[burst], g["step_rate"][burst]
    reset = drained | (g["peak_age"] > maximum(_FORGET_S, 3 * pace))
    for name in ("base", "peak", "step"):
        g[name][reset] = level[reset]
    for name in ("steps", "peak_age", "peak_gap", "growing", "surge"):
        g[name][reset] = 0

    higher = level > g["peak"]
    g["peak_gap"][higher] = maximum(g["peak_age"], 0.95 * g["peak_gap"])[higher]
    g["peak"][higher], g["peak_age"][higher] = level[higher], 0
    # Growth while nothing is consumed is a different problem.
    silent_s = np.where((now.blind | now.tick.streams)[rows], 0, (now.tick.at_ms - p["worked_ms"][rows]) / 1000)
    # A consumer that is normally prompt may now be too slow to ack once per step.
    consumed = (silent_s < g["step_age"]) | ((pace == 0) & now.attended[rows] & (silent_s < _STEPS * _STEP_S))
    step_s = maximum(_STEP_S, 0.8 * pace)
    is_due = (g["steps"] == 0) | (consumed & (g["step_age"] >= step_s))
    step = higher & is_due & (level - g["step"] >= np.floor(noise))
    # Unacked messages that accumulate slowly are being held, and say nothing about capacity.
    g["steps"][step & (now.ready[rows] == 0) & (g["step_age"] > 2 * maximum(_STEP_S, pace))] = 0
    g["rise_age"] = np.where(g["steps"] > 0, g["rise_age"] + elapsed_s, 0)
    g["steps"][step] += 1
    g["step"][step], g["step_age"][step], g["step_rate"][step] = level[step], 0, rate[step]

    is_usual = (level - g["base"] <= 1.5 * g["burst"]) & (rate >= g["burst_rate"] / 2)
    # Publishers have sped up, and consumers haven't slowed down.
    is_surge = (g["step_rate"] > 1.5 * g["base_rate"]) & (trends["out_pace"][rows] >= 0.7 * g["base_rate"])
    was_calm = (now.tick.at_ms - trends["begun_ms"][rows]) / 1000 > g["rise_age"] + _STEP_S
    # Long jobs and periodic publishers take minutes for four steps anyway.
    is_surge &= was_calm & (maximum(2 * pace, g["peak_gap"]) < _STEP_S) & ~now.tick.streams[rows]
    g["surge"][is_surge & (g["steps"] >= _STEPS) & (g["growing"] == 0)] = 1
    # A slow rise began well before its first step.
    rise = level - g["base"]
    observed_rise = maximum(rise - noise, 1)
    age_s = g["rise_age"] * rise / observed_rise
    is_confirmed = np.where(g["surge"] > 0, higher & (age_s >= _SURGE_S) & (g["step_age"] < 3 * _STEP_S), step)
    silence_limit_s = maximum(2 * _STEP_S, 2 * pace)
    is_confirmed &= (g["steps"] >= _STEPS) & ~is_usual & (silent_s < silence_limit_s)
    g["growing"][is_confirmed] = 1
    gap = maximum(g["peak_gap"], pace)
    shrinks = (g["peak_age"] > maximum(12, 2 * gap)) & (level < g["peak"] - 2 * noise)
    is_peak_old = g["peak_age"] > maximum(90, 4 * gap)
    g["growing"][shrinks | is_peak_old] = 0
    for name, values in g.items():
        p[name][rows] = values
    return p["growing"] > 0
