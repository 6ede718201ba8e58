"""Compares what Warren says about a slowdown with what the workload did."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum, auto

from tests.apps.scorecard.observer import Observer
from tests.apps.slowdowns.cases import Cause, Slowdown, Style
from tests.apps.slowdowns.service import Service

_STATEMENTS = {
    Cause.INPUT: r"Input rose",
    Cause.CONSUMERS: r"Consumers dropped",
    Cause.HANDLING: r"now takes",
    Cause.PREFETCH: r"prefetch limit is full",
    Cause.REDELIVERIES: r"(are|were) redeliveries",
}
# Constant requeues are a problem of their own, which replaces Falling behind.
_TITLES = r"Falling behind|Unacked messages growing|Redelivery loop"
_DURATION = r"([\d.]+)\s(ms|s)\b"
# A stated rate or time may be off by this fraction.
_TOLERANCE = 0.25


class Verdict(StrEnum):
    # Every true cause, and nothing false.
    RIGHT = auto()
    # Nothing false, but a cause is missing.
    INCOMPLETE = auto()
    WRONG = auto()


@dataclass(frozen=True)
class Score:
    service: Service
    text: str
    verdict: Verdict
    false_statements: tuple[str, ...]
    suggested_consumers: int | None


def score_notification(service: Service, observer: Observer) -> Score:
    """Score the first notification about the backlog that the team received."""
    texts = (one["text"] for one in observer.notifications if one["channel"] == service.workload.team)
    return score_text(service, next((text for text in texts if re.search(_TITLES, text)), ""))


def score_text(service: Service, text: str) -> Score:
    stated = {cause for cause, pattern in _STATEMENTS.items() if re.search(pattern, text)}
    false_statements = (*sorted(stated - service.case.causes), *_iter_false_values(service.case, text))
    verdict = Verdict.RIGHT if stated == service.case.causes else Verdict.INCOMPLETE
    suggestion = re.search(r"(\d+) consumers would keep up", text)
    consumers = int(suggestion[1]) if suggestion else None
    return Score(service, text, Verdict.WRONG if false_statements else verdict, false_statements, consumers)


def _iter_false_values(case: Slowdown, text: str) -> Iterator[str]:
    before, after = case.before, case.after
    if "Input is unchanged" in text and (before is None or before.rate != after.rate):
        yield "unchanged input"
    for found in re.finditer(r"Input \w+ from ([\d.]+)/s to ([\d.]+)/s", text):
        if not (before and _is_near(float(found[1]), before.rate) and _is_near(float(found[2]), after.rate)):
            yield found[0]
    for found in re.finditer(r"Consumers dropped from (\d+) to (\d+)", text):
        if not before or (int(found[1]), int(found[2])) != (before.consumers, after.consumers):
            yield found[0]
    at_once = after.prefetch if case.style in {Style.PARALLEL, Style.BATCH} else 1
    for found in re.finditer(rf"takes {_DURATION}", text):
        if not _is_near(_read_seconds(found), after.work_s / at_once):
            yield found[0]
    for found in re.finditer(rf"at most {_DURATION}", text):
        if not before or _read_seconds(found) < before.work_s / at_once:
            yield found[0]
    for found in re.finditer(r"(\d+)% of deliveries are", text):
        if not _is_near(int(found[1]) / 100, after.requeued):
            yield found[0]
    if case.single_active and "would keep up" in text:
        yield "more standbys"


def _read_seconds(found: re.Match[str]) -> float:
    return float(found[1]) / (1000 if found[2] == "ms" else 1)


def _is_near(stated: float, true: float) -> bool:
    return abs(stated - true) <= _TOLERANCE * true


def assert_enough_are_right(scores: Sequence[Score]) -> None:
    for one in scores:
        print(f"{one.service.case.name}: {one.verdict} {list(one.false_statements)}\n    {one.text.partition('\n')[0]}")
    totals = Counter(one.verdict for one in scores)
    print(", ".join(f"{totals[verdict]} {verdict}" for verdict in Verdict))
    assert totals[Verdict.WRONG] == 0
    assert totals[Verdict.RIGHT] >= 27
