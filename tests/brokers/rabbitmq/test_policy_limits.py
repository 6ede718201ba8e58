"""Tests for finding the limits that a policy change tightens."""

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.limits import PolicyEdit, find_limits_lowered_by_edits
from tests.support.cases import all_cases

CLASSIC, QUORUM, STREAM = ({"name": "q", "type": kind, "arguments": {}} for kind in ("classic", "quorum", "stream"))


def edit(name, priority=0, *, operator=False, **definition):
    keys = {key.replace("_", "-"): value for key, value in definition.items()}
    return PolicyEdit(
        (operator, name), Policy(vhost="/", name=name, priority=priority, definition=keys) if keys else None
    )


CASES = {
    "raised": (CLASSIC, [edit("a", max_length=5)], [edit("a", max_length=9)], {}),
    "hidden by a higher priority": (CLASSIC, [edit("a", 2, max_length=9)], [edit("b", 1, max_length=5)], {}),
    "same priority": (CLASSIC, [edit("a", max_length=9)], [edit("b", max_length=5)], {"max-length": 5}),
    "tie resolved": (CLASSIC, [edit("a", max_length=9), edit("b", max_length=5)], [edit("a")], {"max-length": 5}),
    "only between two edits": (CLASSIC, [], [edit("a", max_length=5), edit("b", 1, max_length=9)], {"max-length": 5}),
    "zero": (CLASSIC, [], [edit("a", max_length=0)], {"max-length": 0}),
    "operator": (CLASSIC, [edit("a", max_length=9)], [edit("a", operator=True, max_length=5)], {"max-length": 5}),
    "overflow": (
        QUORUM,
        [edit("a", max_length=5, overflow="reject-publish")],
        [edit("a", max_length=5)],
        {"max-length": 5},
    ),
    "argument is back": (
        {**STREAM, "arguments": {"x-max-age": "1h"}},
        [edit("a", max_age="7D")],
        [edit("a")],
        {"max-age": 3600},
    ),
}


@all_cases(("queue", "existing", "edits", "expected"), CASES.values(), ids=list(CASES))
def test_lowering_a_limit_in_a_policy_is_detected(queue, existing, edits, expected):
    policies = {one.key: one.policy for one in existing}
    assert find_limits_lowered_by_edits("/", [queue], policies, edits, "4.3.6").get("q", {}) == expected
