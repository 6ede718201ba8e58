"""The judge finds each kind of fault, and accepts a hold, a pause or an undo copy only for its reason."""

from collections import Counter
from dataclasses import replace

from tests.soak.default_replay.judge import Observed, list_faults
from tests.soak.default_replay.seeds import Consumer, Scenario, Target

ORDINARY = Scenario(count=1)
NARROW = replace(ORDINARY, consumer=Consumer(write="^orders$"))
STOPPED = replace(ORDINARY, consumer=Consumer(state="stopped"))
ONCE = Counter([0])
LOST = ["1 lost (dropped by the broker): [0]"]
HELD = ["1 held without a reason: [0]"]
PAUSED = ["paused without a reason"]


def test_message_must_be_handled_once_and_copied_nowhere():
    assert list_faults(ORDINARY, Observed("done", handled=ONCE)) == []
    assert list_faults(ORDINARY, Observed("done")) == LOST
    assert list_faults(ORDINARY, Observed("done", handled=ONCE, unsent=ONCE)) == ["1 duplicated: [0]"]
    assert list_faults(ORDINARY, Observed("done", handled=ONCE, copies=Counter(audit=1))) == ["1 copied to audit"]
    assert list_faults(ORDINARY, Observed("running", unsent=ONCE)) == ["the job is running"]


def test_undo_copy_counts_only_if_permissions_are_unknown():
    observed = Observed("done", undo_copies_without_expiry={0})
    assert list_faults(ORDINARY, observed) == LOST
    assert list_faults(STOPPED, observed) == []
    assert list_faults(replace(ORDINARY, is_administrator=False), observed) == []
    assert list_faults(STOPPED, Observed("done")) == LOST


def test_hold_requires_a_refused_retry_and_no_other_route():
    alone = Observed("done", unsent=ONCE)
    shared = replace(alone, shared={0})
    assert list_faults(NARROW, shared) == []
    assert list_faults(replace(NARROW, exchange_type="headers"), alone) == []
    assert list_faults(NARROW, alone) == HELD
    assert list_faults(ORDINARY, shared) == HELD
    assert list_faults(replace(ORDINARY, consumer=Consumer(write="^$")), shared) == HELD
    assert list_faults(replace(NARROW, is_administrator=False), shared) == HELD


def test_pause_requires_failures_or_an_unsafe_target_without_consumers():
    paused = Observed("paused", unsent=ONCE)
    for target in (Target(ttl_ms=1), Target(expires_ms=1), Target(max_length=0)):
        assert list_faults(replace(STOPPED, target=target), paused) == []
        assert list_faults(replace(ORDINARY, target=target), paused) == PAUSED
    assert list_faults(replace(STOPPED, failure_route="republished"), paused) == PAUSED
    assert list_faults(replace(STOPPED, target=Target(max_length=1)), paused) == PAUSED
    assert list_faults(ORDINARY, Observed("paused", returned=ONCE, failed_again={0})) == PAUSED
    assert list_faults(ORDINARY, Observed("paused", returned=ONCE, failed_again=set(range(10)))) == []


def test_idle_target_that_drops_rejections_gets_nothing():
    unbound = replace(STOPPED, is_dlq_unbound=True)
    assert list_faults(unbound, Observed("paused", unsent=ONCE)) == []
    [fault] = list_faults(unbound, Observed("done", handled=ONCE))
    assert "drops its rejections" in fault


def test_message_may_return_only_after_a_failure():
    assert list_faults(ORDINARY, Observed("done", returned=ONCE)) == ["1 expired in the target or overflowed it: [0]"]
