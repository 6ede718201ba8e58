"""Tests for the label of the start button after a dry run."""

from dashboard.messages.queries.replays.dry_run import DryRunSummary
from tests.support.cases import all_cases


@all_cases(
    ("tried", "asked", "button"),
    [
        ((40, 40, 38, 2), {}, "Replay 38 messages"),
        ((40_000, 5000, 5000, 0), {}, "Replay up to 40,000 messages"),
        ((40_000, 5000, 3, 0), {"ticked": 3}, "Replay 3 messages"),
        ((40_000, 5000, 2, 0), {"ticked": 3}, "Replay up to 3 messages"),
        ((40_000, 5000, 3, 0), {"ticked": 0, "first": 10}, "Replay up to 10 messages"),
        ((40_000, 5000, 0, 0), {"ticked": 0, "first": 10}, "Replay up to 10 messages"),
        ((40, 40, 0, 0), {"ticked": 0}, ""),
        ((40, 0, 0, 0), {"first": 5}, "Replay up to 5 messages"),
        ((0, 0, 0, 0), {}, ""),
        ((40, 40, 40, 0), {"verb": "Delete"}, "Delete 40 messages"),
        ((40, 9, 9, 0), {"verb": "Archive"}, "Archive up to 40 messages"),
        ((40, 40, 40, 0), {"canary": 5}, "Send test batch of 5"),
    ],
)
def test_button_shows_the_message_count_from_the_dry_run(tried, asked, button):
    total, examined, go, stay = tried
    assert DryRunSummary(0, total, examined, go, stay).label_start_button(**{"verb": "Replay", **asked}) == button
