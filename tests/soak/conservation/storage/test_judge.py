"""The judge reports what copies and doubts must not hide."""

from collections import Counter

from tests.soak.conservation.storage.judge import list_faults


def test_no_copy_or_doubt_excuses_a_missing_message():
    found = {"work": Counter([1]), "undo": Counter([1, 2]), "copy": Counter([2])}
    assert list_faults({"work": [1, 2], "undo": [1, 2]}, found, Counter([2])) == ["1 missing from work: [2]"]


def test_only_reported_duplicates_in_the_right_place_are_excused():
    found = {"work": Counter([1, 1, 2, 2]), "dead": Counter([1])}
    assert list_faults({"work": [1, 2]}, found, Counter([1])) == ["1 too many in dead: [1]", "1 too many in work: [2]"]
