"""The judge accepts only the differences that a held message explains."""

from tests.soak.no_harm.judge import list_differences


def test_lost_duplicated_and_diverted_messages_differ():
    for fate in ([], ["dlq", "dlq"], ["parking"]):
        assert list_differences({"a": ["dlq"]}, {"a": fate}, {"b": "dlq"})


def test_a_held_message_leaves_space_for_one_other():
    control = {"a": ["dlq"], "b": ["nacked"], "c": []}
    assert not list_differences(control, {"a": [], "b": ["dlq"], "c": []}, {"a": "dlq"})
    assert list_differences(control, {"a": [], "b": ["dlq"], "c": ["dlq"]}, {"a": "dlq"})


def test_only_a_requeued_message_may_be_both_held_and_parked():
    fates = {"a": ["dlq"]}, {"a": ["parking"]}
    assert list_differences(*fates, {"a": "dlq"})
    assert not list_differences(*fates, {"a": "dlq"}, {"a"})
