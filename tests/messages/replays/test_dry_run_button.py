"""Tests for the dialog's title and start button after a dry run."""

from brokers.messages.ledger.spec import Target
from dashboard.messages.queries.replays.dry_run import Amount, DryRunSummary, Way, build_dialog_title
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
        ((40, 40, 40, 0), {"canary": 5}, "Replay the first 5"),
    ],
)
def test_button_shows_the_message_count_from_the_dry_run(tried, asked, button):
    total, examined, go, stay = tried
    summary = DryRunSummary(0, total, examined, go, stay)
    amount = summary.estimate_amount(first=asked.get("first"), ticked=asked.get("ticked"))
    assert amount.label_start_button(asked.get("verb", "Replay"), canary=asked.get("canary", 0)) == button


@all_cases(
    ("target", "routes", "is_exact", "title"),
    [
        (Target("own_queue"), [("a",)], True, "Replay 5 messages to a?"),
        (Target("own_queue"), [("a",)], False, "Replay up to 5 messages to the source queue?"),
        (Target("origin"), [("a", "b")], True, "Replay 5 messages to a and b?"),
        (Target("origin"), [("a", "b"), ("c",)], True, "Replay 5 messages to 3 queues?"),
        (Target("origin"), [("a",), ()], True, "Replay 5 messages to the original exchange?"),
        (Target("queue", queue="b"), [], False, "Replay up to 5 messages to b?"),
        (Target("exchange", exchange="x"), [], False, "Replay up to 5 messages to exchange x?"),
        (None, [], True, "Replay 5 messages?"),
    ],
)
def test_title_names_queues_only_if_all_are_known(target, routes, is_exact, title):
    summary = DryRunSummary(0, 5, 5, 5, 0, ways=tuple(Way("x", (), 0, queues, 1) for queues in routes))
    assert build_dialog_title("Replay", Amount(5, is_exact), target, summary) == title
