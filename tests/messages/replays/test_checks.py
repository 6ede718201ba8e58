"""The "Before you replay" checks are green only if Warren knows that all is well."""

import math

from dashboard.messages.queries.replays.checks import (
    QueueMetrics,
    check_for_duplicate_deliveries,
    check_target_queue,
    check_whether_failures_stopped,
)
from tests.support.cases import all_cases

SCANNED_S = 1_800_000_000


@all_cases(
    "last_failure_s, growth, is_partial, tone",
    [
        (SCANNED_S - 600, 0, False, "ok"),
        (SCANNED_S - 10, 0, False, "warning"),
        (SCANNED_S - 600, 50, False, "warning"),
        (SCANNED_S - 600, 0, True, "unknown"),
        (None, 0, False, "unknown"),
        (None, 50, False, "warning"),
    ],
)
def test_check_reports_whether_failures_have_stopped(
    last_failure_s: int | None, growth: float, is_partial: bool, tone: str
) -> None:
    assert (
        check_whether_failures_stopped(
            last_failure_s, SCANNED_S * 1000, SCANNED_S * 1000, growth, is_partial=is_partial
        ).tone
        == tone
    )


@all_cases(
    "target, tones, text",
    [
        (
            QueueMetrics(5, 12_480, 12.5),
            ["ok", "warning"],
            "12,480 messages. Consumers will need about 12 min",
        ),
        (QueueMetrics(5, 3, 100), ["ok", "ok"], "only, which has 5 consumers"),
        (QueueMetrics(0, 0, 0), ["warning", "ok"], "has no consumers"),
        (QueueMetrics(1, math.nan), ["ok", "unknown"], "is unknown"),
        (QueueMetrics(), ["unknown"], "is unknown"),
        (QueueMetrics(exists=False), ["warning"], "was not found"),
    ],
)
def test_check_shows_the_state_of_the_target_queue(target: QueueMetrics, tones: list[str], text: str) -> None:
    checks = check_target_queue("capture", 9000, target, is_only=True)
    assert [check.tone for check in checks] == tones
    assert text in " ".join(check.rest for check in checks)


def test_routing_to_several_queues_warns_about_duplicates() -> None:
    assert [check.tone for check in check_for_duplicate_deliveries({"capture": 45, "audit": 45}, 45)] == ["warning"]
    assert not check_for_duplicate_deliveries({"capture": 40, "refund": 5}, 45)
