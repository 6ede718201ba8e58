"""Formats a scorecard as Markdown."""

from collections import Counter
from collections.abc import Sequence

from tests.apps.scorecard.observer import Agreement, Claim
from tests.apps.scorecard.scoring import Score, score_thresholds
from tests.apps.scorecard.thresholds import LIMITS, Alert

# Warren's score, and the alerts on the same broker for each of `LIMITS`.
Row = tuple[Score, list[list[Alert]]]
_THRESHOLDS = [f"Thresholds at {limit:,}" for limit in LIMITS]


def format_report(rows: Sequence[Row]) -> str:
    incidents = [row for row in rows if row[0].workload.fault_s]
    healthy = [row for row in rows if not row[0].workload.fault_s]
    tables = [
        _format_table(
            ["Incident", "On Problems", "Owner notified", "Cause named", "Recipients", "Result", *_THRESHOLDS],
            [_describe_incident(*row) for row in incidents],
        ),
        _format_table(
            ["Healthy workload", "Notifications", "Warnings after two cycles", "Result", *_THRESHOLDS],
            [_describe_healthy(*row) for row in healthy],
        ),
        _format_table(["Total", "Warren", *_THRESHOLDS], _summarize(incidents, healthy)),
    ]
    return "\n\n".join(table for table in tables if table)


def format_claims(claims: Sequence[Claim]) -> str:
    counts = Counter((claim.place, claim.agreement) for claim in claims)
    places = sorted({claim.place for claim in claims})
    rows = [[place, *(counts[place, agreement] for agreement in Agreement)] for place in places]
    return _format_table(["Lost or stuck, according to", *Agreement], rows)


def _describe_incident(score: Score, alerts: list[list[Alert]]) -> list[object]:
    early = ", ".join(score.false_notifications + score.false_warnings)
    reasons = [f"before the fault: {early}", *score.errors] if early else score.errors
    result = "pass" if score.passed else "; ".join(["**fail**", *reasons])
    delays = map(_format_delay, (score.detected_s, score.notified_s, score.cause_named_s))
    cells = [score.workload.name, *delays, ", ".join(score.recipients) or "nobody", result]
    for first, false in (score_thresholds(score.workload, each) for each in alerts):
        missed = "already firing" if false else "no"
        cells.append(f"{_format_delay(first.at_s - score.workload.fault_s)} ({first.rule})" if first else missed)
    return cells


def _describe_healthy(score: Score, alerts: list[list[Alert]]) -> list[object]:
    warnings = ", ".join(score.false_warnings) or "none"
    cells = [score.workload.name, len(score.false_notifications), warnings, "pass" if score.passed else "**fail**"]
    for _, false in (score_thresholds(score.workload, each) for each in alerts):
        cells.append(f"{len(false)} ({', '.join(sorted({alert.rule for alert in false}))})" if false else 0)
    return cells


def _summarize(incidents: Sequence[Row], healthy: Sequence[Row]) -> list[list[object]]:
    caught = [sum(score.is_in_time(score.notified_s) for score, _ in incidents)]
    quiet = [sum(not score.false_notifications for score, _ in healthy)]
    for column in range(len(LIMITS)):
        firsts = [(score, score_thresholds(score.workload, alerts[column])[0]) for score, alerts in incidents]
        caught.append(sum(score.is_in_time(first.at_s - score.workload.fault_s) for score, first in firsts if first))
        quiet.append(sum(not score_thresholds(score.workload, alerts[column])[1] for score, alerts in healthy))
    named, unscored = sum(score.is_in_time(score.cause_named_s) for score, _ in incidents), ["not scored"] * len(LIMITS)
    return [
        [f"Incidents notified in time, of {len(incidents)}", *caught],
        ["With the cause named", named, *unscored],
        ["Also without a false statement", sum(score.passed for score, _ in incidents), *unscored],
        [f"Healthy workloads without a notification, of {len(healthy)}", *quiet],
        ["Also without a warning", sum(score.passed for score, _ in healthy), *unscored],
    ]


def _format_delay(seconds: float | None) -> str:
    return "no" if seconds is None else f"{seconds:.0f} s"


def _format_table(header: list[str], rows: list[list[object]]) -> str:
    lines = [header, ["---"] * len(header), *rows] if rows else []
    return "\n".join(f"| {' | '.join(map(str, cells))} |" for cells in lines)
