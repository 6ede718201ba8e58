"""Drops, delays and repeats a recording's polls at random, and finds what Warren then gets wrong."""

import random
import re
from collections.abc import Iterator, Sequence

from tests.apps.scorecard.observer import Observer
from tests.apps.scorecard.scoring import list_false_recoveries, owns
from tests.apps.scorecard.workload import Workload

_LOSS = re.compile(r"(was|were) lost|\blosing\b|disappeared|deleted with|didn’t see it delivered", re.IGNORECASE)


def disturb_polls(polls: Sequence[float], seed: int) -> dict[float, float | None]:
    """Return the time of the broker's state that each poll gets, or None if the poll is dropped."""
    rng = random.Random(seed)
    disturbed: dict[float, float | None] = {}
    last, resume_s = 0, 0.0
    for number, at_s in enumerate(polls):
        chance = rng.random() if number else 1
        if chance < 0.012 and at_s >= resume_s:
            resume_s = at_s + rng.uniform(20, 200)
        if chance < 0.2 or at_s < resume_s:
            disturbed[at_s] = None
            continue
        # A delayed response is up to two polls old, which can repeat the previous one.
        last = number if chance >= 0.4 else max(last, number - rng.randint(1, 2))
        disturbed[at_s] = polls[last]
    return disturbed


def list_false_claims(workloads: Sequence[Workload], observer: Observer) -> list[str]:
    """Return the losses that didn't happen, and the recoveries during an incident."""
    claims = [claim for workload in workloads for claim in list_false_recoveries(workload, observer)]
    for at_s, subject, text in _iter_statements(observer):
        losing = [one for one in workloads if one.loses and (one.lost_before or at_s >= one.fault_s)]
        is_true = any(owns(one, subject) or not subject.get("vhost") for one in losing)
        if _LOSS.search(text) and not is_true:
            claims.append(f"{subject['name']}: {text}")
    return list(dict.fromkeys(claims))


def _iter_statements(observer: Observer) -> Iterator[tuple[float, dict, str]]:
    for problem in observer.problems:
        yield problem["at_s"], problem, "{title}. {detail}".format(**problem)
    for notification in observer.notifications:
        yield from ((notification["at_s"], subject, subject["line"]) for subject in notification["objects"])
