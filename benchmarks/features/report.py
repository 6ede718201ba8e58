"""Prints the features' costs, slowest first."""

from collections.abc import Mapping
from statistics import median
from typing import Final

from benchmarks.features.console import Cost

# Below this, a feature's growth is mostly noise.
_NOTICEABLE_S: Final = 0.1


def print_costs(
    costs: Mapping[str, Cost], small: Mapping[str, Cost], baseline: Mapping[str, Cost], *, rows: int
) -> None:
    """Growth compares Warren's CPU time with the smallest installation's. The ratio compares the seconds."""
    print(f"{len(costs)} features; half take less than {median(cost.seconds for cost in costs.values()):.3f} s")
    print("seconds  Warren, s  broker, s  answer, kB  growth  baseline, s  ratio")
    for name in sorted(costs, key=costs.__getitem__, reverse=True)[:rows]:
        cost = costs[name]
        growth = f"{cost.warren_s / small[name].warren_s:.1f}" if name in small else "-"
        before = f"{'-':>13}{'-':>7}"
        if name in baseline:
            before = f"{baseline[name].seconds:13.2f}{cost.seconds / baseline[name].seconds:7.2f}"
        used = f"{cost.seconds:7.2f}{cost.warren_s:11.2f}{cost.broker_s:11.2f}{cost.answer_bytes / 1000:12,.0f}"
        print(f"{used}{growth:>8}{before}  {name}", flush=True)


def print_growth(costs: Mapping[str, Cost], small: Mapping[str, Cost], input_growth: float) -> None:
    """List the features whose CPU time grew more than the installation, and than their answer."""
    print(f"Growing faster than the input ({input_growth:g} times) and the answer:")
    for name in sorted(costs.keys() & small.keys()):
        cost, before = costs[name], small[name]
        growth = cost.warren_s / before.warren_s
        answer_growth = cost.answer_bytes / max(1, before.answer_bytes)
        if cost.warren_s > _NOTICEABLE_S and growth > max(input_growth, answer_growth):
            print(f"{growth:7.1f} times, to {cost.warren_s:.2f} s  {name}")
