"""Tests for the replay rate shown on the replay page."""

import random

import pytest

from dashboard.messages.queries.replays.progress import (
    compute_current_rate,
    compute_rate_series,
    estimate_batch_time_spans,
)


def simulate_replay(
    rate: float, *, stalls: frozenset[int] = frozenset(), seconds: int = 40
) -> list[tuple[int, int, int]]:
    """Return the batches of a rate-limited replay that sends four times a second, except during stalls."""
    batches, may_send, noise = [], 0.0, random.Random(27)
    for at_ms in range(250, seconds * 1000, 250):
        may_send = min(max(1.0, rate), may_send + rate / 4)
        if at_ms // 1000 not in stalls and may_send >= 1:
            batches.append((at_ms, at_ms + noise.randrange(5, 240), int(may_send)))
            may_send -= int(may_send)
    return batches


@pytest.mark.parametrize("rate", [0.4, 3, 20, 500])
def test_charted_rate_stays_within_the_limit(rate: float) -> None:
    sent = estimate_batch_time_spans(simulate_replay(rate, stalls=frozenset({7, 20, 21, 22, 30})), rate)
    values = compute_rate_series(sent, 0, 40_000, ended=True)
    assert max(values) <= rate * 1.001
    assert sum(values) == pytest.approx(sum(stretch.messages for stretch in sent), rel=0.03)


def test_chart_keeps_earlier_rates_after_the_limit_is_lowered() -> None:
    values = compute_rate_series(estimate_batch_time_spans(simulate_replay(100), 10), 0, 40_000, ended=True)
    assert values[10:30] == pytest.approx([100] * 20, rel=0.1)


@pytest.mark.parametrize("rate", [0.1, 20])
def test_current_rate_excludes_time_spent_paused(rate: float) -> None:
    before = simulate_replay(rate, seconds=60)
    resumed = [(written + 300_000, settled + 300_000, messages) for written, settled, messages in before]
    then = [batch for batch in resumed if batch[0] < 311_000]
    assert compute_current_rate(estimate_batch_time_spans(before + then, rate), 311_000) == pytest.approx(rate, rel=0.1)
    assert compute_current_rate(estimate_batch_time_spans(before, rate), 300_000) == 0
