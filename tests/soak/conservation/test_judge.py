"""The judge's rules for outcomes that real runs rarely produce."""

from collections import Counter
from dataclasses import replace

from tests.soak.conservation.application import Activity
from tests.soak.conservation.census import Stored
from tests.soak.conservation.judge import Judge
from tests.soak.conservation.scenario import EVENTS, Message, Scenario, Service, Step

ORIGINAL = Stored(0, "billing", EVENTS, "", "dlq", "queue")
ONCE = Counter([ORIGINAL.copy])


def build_judge(activity, queue_type="classic"):
    scenario = Scenario("", (Service("billing", "dlq"),), {"dlq": queue_type}, (Message("event.billing", "a"),), ())
    return Judge(scenario, Step("dlq", "own_queue"), [ORIGINAL], activity, follows_kill=True)


def list_faults(judge):
    return [fault.split(":")[0] for fault in judge.list_faults()]


def test_keeping_a_deliverable_message_is_a_fault():
    judge = build_judge(Activity())
    for place in ("queue", "here", "copy"):
        judge.after = [replace(ORIGINAL, place=place)]
        assert list_faults(judge) == ["1 deliverable but not delivered"]


def test_duplicate_must_be_reported():
    judge = build_judge(Activity(arrived=ONCE + ONCE, processed=ONCE + ONCE))
    assert list_faults(judge) == ["1 delivered to the wrong queue or too often"]
    judge.in_doubt[0] = 1
    assert list_faults(judge) == []


def test_exemption_requires_a_warning():
    judge = build_judge(Activity(arrived=ONCE, failed=ONCE))
    judge.record_crash([])
    assert list_faults(judge) == ["1 lost by the broker without a warning"]
    judge.has_warned = True
    assert list_faults(judge) == []


def test_warning_excuses_neither_a_quorum_queue_nor_a_deleted_original():
    for queue_type, recovered in (("quorum", []), ("classic", [ORIGINAL])):
        judge = build_judge(Activity(arrived=ONCE, failed=ONCE), queue_type)
        judge.has_warned = True
        judge.record_crash(recovered)
        assert list_faults(judge) == ["1 lost"]
