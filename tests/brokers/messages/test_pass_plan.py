"""How many messages a pass over a queue of 1,000 reads and sends."""

from brokers.messages.jobs.replay.pass_plan import count_covered_messages, plan_pass
from brokers.messages.ledger.spec import MessageSelection, ReplaySpec, ScanSelectionReference
from brokers.messages.ledger.state import ReplayState
from tests.support.cases import all_cases

FILTER = MessageSelection(reason="rejected")
GROUP = MessageSelection(from_scan=ScanSelectionReference(1, 1, 40))


@all_cases(
    ("options", "progress", "total", "to_send", "to_send_now", "to_read_now"),
    [
        ({}, {}, 1000, 1000, 1000, 1000),
        ({}, {"logged": 300}, 1000, 700, 700, 700),
        ({}, {"max_per_pass": 60}, 1000, 1000, 60, 60),
        ({"first": 10}, {}, 10, 10, 10, 10),
        ({"first": 5000}, {}, 1000, 1000, 1000, 1000),
        ({"canary": 5}, {}, 1000, 5, 5, 5),
        ({"canary": 5}, {"logged": 5, "is_confirmed": True}, 1000, 995, 995, 995),
        ({"select": FILTER, "first": 10}, {}, 1000, 10, 10, 1000),
        ({"select": GROUP}, {"logged": 15}, 40, 25, 25, 985),
    ],
)
def test_pass_plan(options, progress, total, to_send, to_send_now, to_read_now):
    spec = ReplaySpec("/", "dead", **options)
    state = ReplayState(total=count_covered_messages(spec, 1000), ready_at_start=1000)
    plan = plan_pass(spec, state, **{"logged": 0, "is_confirmed": False, "max_per_pass": 10_000} | progress)
    assert (plan.total, plan.to_send, plan.to_send_now, plan.to_read_now) == (total, to_send, to_send_now, to_read_now)
