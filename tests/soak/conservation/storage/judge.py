"""Compares where the messages are with where an operation must have left them."""

from collections import Counter
from collections.abc import Collection, Mapping

ARCHIVE = "here"
SAFETY_COPIES = "copy"


def list_faults(
    expected: Mapping[str, Collection[int]], found: Mapping[str, Counter[int]], in_doubt: Counter[int]
) -> list[str]:
    """Judge each place separately, so that no copy can stand in for a missing message.

    A message may appear once more for each time that Warren reported it as in doubt. Safety copies are ignored.
    """
    faults = {}
    for place in sorted({*expected, *found} - {SAFETY_COPIES}):
        wanted = Counter(expected.get(place, ()))
        counts = found.get(place, Counter())
        excused = Counter({number: in_doubt[number] for number in wanted})
        faults[f"missing from {place}"] = wanted - counts
        faults[f"too many in {place}"] = counts - wanted - excused
    return [f"{numbers.total()} {name}: {sorted(numbers)[:12]}" for name, numbers in faults.items() if numbers]
