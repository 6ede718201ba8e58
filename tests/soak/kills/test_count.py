"""Tests for how `tests.soak.kills` counts lost and duplicated messages."""

from collections import Counter

import pytest

from tests.soak.kills.count import (
    FoundCounts,
    PublishedMessage,
    ReportedOutcomes,
    Verdict,
    count_outcomes,
    reconcile_messages,
)

MESSAGE = PublishedMessage("a", "id-a", 100)
TWINS = PublishedMessage("t", None, 60, copies=2)


def count(
    message: PublishedMessage,
    *,
    target: int = 0,
    source: int = 0,
    archive: int = 0,
    expired: int = 0,
    killed: bool = False,
    missing: int = 0,
    **told: int,
) -> Verdict:
    places = FoundCounts(*(Counter({message.name: found}) for found in (target, source, archive, expired)))
    said = ReportedOutcomes({message.name: Counter(told)}, missing=missing, total=message.copies)
    return reconcile_messages([message], places, said, broker_killed=killed)


@pytest.mark.parametrize("place", ["target", "source", "archive", "expired"])
def test_message_neither_lost_nor_duplicated_passes_the_check(place: str) -> None:
    assert count(MESSAGE, **{place: 1}).right


def test_message_found_nowhere_is_reported_as_lost() -> None:
    assert count(MESSAGE).lost == ["a"]
    assert count(MESSAGE, killed=True, sent=1).lost == ["a"], "the broker confirmed that it had arrived"


def test_marking_an_undelivered_message_as_delivered_is_a_loss() -> None:
    assert count(MESSAGE, killed=True, missing=1, in_doubt=1, deleted=1).lost == ["a"]


def test_each_listing_excuses_only_one_duplicate() -> None:
    assert count(MESSAGE, target=3, in_doubt=1, sent=1).doubled == ["a"]


def test_unreported_message_loss_fails_the_check() -> None:
    silent, honest = count(MESSAGE, killed=True), count(MESSAGE, killed=True, missing=1)
    assert (silent.forgotten, silent.unsaid, silent.right) == (["a"], 1, False)
    assert (honest.forgotten, honest.unsaid, honest.right) == (["a"], 0, True)


@pytest.mark.parametrize("places", [{"target": 2}, {"target": 1, "source": 1}, {"target": 1, "archive": 1}])
def test_unreported_duplicate_is_an_error(places: dict[str, int]) -> None:
    assert count(MESSAGE, **places, sent=1).doubled == ["a"]
    assert count(MESSAGE, **places, in_doubt=1).listed == ["a"]


def test_identical_messages_are_counted_separately() -> None:
    assert count(TWINS, target=2, sent=2).right
    assert count(TWINS, target=1, sent=1).lost == ["t"]
    assert count(TWINS, target=2, source=2, sent=1, in_doubt=1).doubled == ["t"]


def test_logged_outcomes_are_matched_by_message_id_or_size() -> None:
    lines = [
        {"message_id": "id-a", "size": "60", "outcome": "sent"},
        {"message_id": "", "size": "60", "outcome": "in_doubt"},
        {"message_id": "", "size": "60", "outcome": "sent"},
    ]
    assert count_outcomes([MESSAGE, TWINS], lines) == {"a": {"sent": 1}, "t": {"in_doubt": 1, "sent": 1}}
