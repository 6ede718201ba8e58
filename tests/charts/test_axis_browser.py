"""Browser tests for chart axes and number formats."""

from collections.abc import Callable

import pytest
from playwright.sync_api import Page

from tests.shell.live.conftest import bare_page

__all__ = ["bare_page"]

pytestmark = pytest.mark.browser


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "top", "texts"),
    [
        ("seconds", 0.4, ["0 s", "0.25 s", "0.5 s", "0.75 s", "1 s"]),
        ("seconds", 1_900, ["0 min", "10 min", "20 min", "30 min", "40 min"]),
        ("seconds", 34_000, ["0 h", "2.5 h", "5 h", "7.5 h", "10 h"]),
        ("seconds", 50_000, ["0 h", "5 h", "10 h", "15 h"]),
        ("seconds", 3_000_000, ["0 h", "250 h", "500 h", "750 h", "1,000 h"]),
        ("share", 1, ["0%", "25%", "50%", "75%", "100%"]),
        ("share", 1_590, ["0%", "50,000%", "100,000%", "150,000%", "200,000%"]),
        ("stock", 39_000, ["0", "10k", "20k", "30k", "40k"]),
    ],
)
def test_axis_labels_use_the_metric_unit(
    bare_page: Callable[..., Page], kind: str, top: float, texts: list[str]
) -> None:
    page = bare_page("", script="charts/axis.js")
    axis = page.evaluate(
        "async ([kind, top]) => (await import('/static/js/charts/axis.js')).axisFor(kind, top, 1)", [kind, top]
    )
    assert axis["texts"] == texts
    assert axis["end"] >= top


def test_values_never_round_to_zero_or_100_percent(bare_page: Callable[..., Page]) -> None:
    page = bare_page("", script="charts/words.js")
    texts = page.evaluate(
        """async () => {
            const { formatter } = await import('/static/js/charts/words.js');
            return [0, 0.0004, 0.054, 0.5, 0.9996, 1].map(formatter('share')).concat(formatter('flow')(0.000278));
        }"""
    )
    assert texts == ["0%", "<0.1%", "5.4%", "50%", "99.9%", "100%", "<0.01/s"]


@pytest.mark.gate
def test_time_axis_handles_dst_changes_and_phones(bare_page: Callable[..., Page]) -> None:
    page = bare_page("", script="charts/time.js")

    def list_labels(start: str, hours: float) -> list[str]:
        return page.evaluate(
            """async ([start, hours]) => {
                const { listTimeTicks } = await import('/static/js/charts/time.js');
                const range = { start: Date.parse(start), end: Date.parse(start) + hours * 36e5 };
                return listTimeTicks({ zone: 'Europe/Berlin', range }, 254).map((tick) => tick.text);
            }""",
            [start, hours],
        )

    assert list_labels("2026-03-28T23:00Z", 4) == ["29 Mar", "01:00", "03:00", "04:00", "05:00"]
    assert list_labels("2026-10-24T23:00Z", 4) == ["01:00", "02:00", "02:00", "03:00", "04:00"]
    for hours in (1 / 12, 0.25, 1, 6, 24, 7 * 24, 30 * 24, 90 * 24, 365 * 24):
        assert 3 <= len(list_labels("2026-01-05T10:07:03Z", hours)) <= 6
