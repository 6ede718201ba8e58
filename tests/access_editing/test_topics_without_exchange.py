"""Topic permissions that name no exchange: the broker clears them only with all others of the user in the vhost."""

from __future__ import annotations

import pytest

from brokers.access.models import PlanState
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import EditError
from tests.access_editing.conftest import Place, told


def test_clearing_them_never_clears_others(place: Place) -> None:
    user, vhost = place.user("mqtt"), place.vhost("shop")
    rows = f"topic-permissions/{vhost}/{user}"
    place.real.api("PUT", rows, {"exchange": "", "write": "a", "read": "b"})

    def exchanges() -> set[str]:
        return {one["exchange"] for one in place.real.api("GET", f"users/{user}/topic-permissions")}

    clear = {"operation": "clear_topic_permissions", "user": user, "vhost": vhost}
    alone = place.plan({**clear, "exchange": ""})
    lease = plan_runner.claim(alone, "tester")
    place.real.api("PUT", rows, {"exchange": "amq.topic", "write": "a", "read": "b"})
    with pytest.raises(EditError, match="rabbitmqctl clear_topic_permissions"):
        place.plan({**clear, "exchange": ""})
    # Others may come after the plan was checked.
    result = plan_runner.run(alone, lease, lambda *_: None)
    plan_runner.finish(alone, lease, result.problem)
    assert "rabbitmqctl" in alone.steps.get().sentence, told(alone)
    assert exchanges() == {"", "amq.topic"}
    # All together go one by one, the one without an exchange last.
    plan, _ = place.apply(clear)
    assert (plan.state, exchanges()) == (PlanState.APPLIED, set()), told(plan)
    assert [step.exchange for step in plan.steps.order_by("number")] == ["amq.topic", ""]
