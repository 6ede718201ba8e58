"""Users with the same permissions share live views, although they may be in different teams."""

import asyncio
import datetime as dt
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from brokers.core.clock import now_ms
from brokers.teams.models import Membership, Team
from dashboard.accounts.models import Role
from dashboard.accounts.rights import Rights, load_rights
from dashboard.core.cells import View
from dashboard.shell.live.topics import TOPICS
from dashboard.shell.live.views import get_view_cache
from tests.problems.support import queue_without_consumers, store_poll
from tests.shell.live.conftest import live_db  # noqa: F401 - a fixture
from tests.support.builders import make_user


def make_team_member(team_name: str) -> Rights:
    team = Team(name=team_name, queues=[{"broker": "", "vhost": "", "name": f"{team_name}.*"}])
    team.save()
    user = make_user(None, Role.VIEWER)
    Membership(team=team, user=user).save()
    return load_rights(user)


@pytest.mark.usefixtures("live_db")
def test_each_user_gets_the_problems_of_their_own_teams() -> None:
    store_poll(
        queue_without_consumers("a", "pay.in", 9),
        queue_without_consumers("a", "pay.out", 8),
        queue_without_consumers("a", "mail.out", 7),
    )
    members = [make_team_member("pay"), make_team_member("mail")]

    async def fetch_views(params: dict[str, Any]) -> list[View]:
        return await asyncio.gather(
            *(get_view_cache().get_view("problems", params, rights, dt.UTC) for rights in members)
        )

    for params in ({"owner": "mine"}, {}):
        # Browser tests leave an event loop running in the main thread.
        with ThreadPoolExecutor(1) as thread:
            received = thread.submit(asyncio.run, fetch_views(params)).result()
        own = [TOPICS["problems"].view(rights, params, dt.UTC, now_ms()) for rights in members]
        assert [view.shape for view in received] == [view.shape for view in own], params
        assert (received[0] is received[1]) == (not params)
