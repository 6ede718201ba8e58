"""Topic permissions with an empty exchange name.

RabbitMQ can clear them only together with all of the user's topic permissions in the vhost.
"""

import pytest

from brokers.access.models import PlanState
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import EditError
from tests.access.edits.conftest import BrokerSandbox, describe_plan, finish_plan


def test_clearing_one_topic_permission_keeps_the_others(place: BrokerSandbox) -> None:
    user, vhost = place.user("mqtt"), place.vhost("shop")
    rows = f"topic-permissions/{vhost}/{user}"
    place.real.api("PUT", rows, {"exchange": "", "write": "a", "read": "b"})

    def exchanges() -> set[str]:
        return {one["exchange"] for one in place.real.api("GET", f"users/{user}/topic-permissions")}

    clear = {"operation": "clear_topic_permissions", "user": user, "vhost": vhost}
    alone = place.plan({**clear, "exchange": ""})
    lease = plan_runner.claim_plan(alone, "tester")
    place.real.api("PUT", rows, {"exchange": "amq.topic", "write": "a", "read": "b"})
    with pytest.raises(EditError, match="rabbitmqctl clear_topic_permissions"):
        place.plan({**clear, "exchange": ""})
    # Other entries may be added after the plan was checked.
    result = plan_runner.run_plan(alone, lease, lambda *_: None)
    finish_plan(alone, lease, result.problem)
    assert "rabbitmqctl" in alone.steps.get().detail, describe_plan(alone)
    assert exchanges() == {"", "amq.topic"}
    # Clearing all entries deletes them one by one, the one with an empty exchange last.
    plan, _ = place.apply(clear)
    assert (plan.state, exchanges()) == (PlanState.APPLIED, set()), describe_plan(plan)
    assert [step.exchange for step in plan.steps.order_by("number")] == ["amq.topic", ""]
