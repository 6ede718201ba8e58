"""Warren's own queues are not presented as an application's."""

import pytest

from brokers.core.clock import now_ms
from dashboard.accounts.models import Role
from dashboard.overview.queries.page import build_overview
from tests.problems.support import store_poll
from tests.support.builders import EVERYTHING, make_user, snapshot_queue
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def shop():
    return store_poll(snapshot_queue("a", "warren.usage.demo", time_lag=900), snapshot_queue("a", "orders", time_lag=2))


def test_consumer_lag_ignores_own_queues():
    [lags] = build_overview(EVERYTHING, None, "", now_ms()).top.all_lags
    assert lags.values.tolist() == [2]


def test_own_queues_need_no_owner():
    assert signed_in(make_user(None, Role.ADMINISTRATOR)).get("/settings/teams").context["unowned"] == 1
