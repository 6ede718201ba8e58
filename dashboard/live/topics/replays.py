"""Topics `replays` and `replay`: the list, and one of them. Both are woken by jobs, and by news of their broker.

Parameters: `show` and `page` of the list; `replay`, `broker`, `open` and `page` of one.
"""

from __future__ import annotations

import datetime as dt

from dashboard.accounts.rights import Rights
from dashboard.cells import View
from dashboard.live.refused import Refused
from dashboard.live.snapshot_watcher import JOBS
from dashboard.live.topics.params import Params, named_brokers
from dashboard.queries.replays.page import replay_page
from dashboard.queries.replays.params import page_of, show_of
from dashboard.queries.replays.replay_list import replay_list


def brokers(params: Params) -> frozenset[int]:
    """Return whose news the topics wait for."""
    return frozenset({JOBS}) | (named_brokers(params) or frozenset())


def list_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:  # noqa: ARG001 # as every topic
    """Return the list's view."""
    return replay_list(rights, zone, show_of(params.get("show")), page_of(params.get("page"))).view()


def view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return a replay's view. Raises Refused where the person does not see it."""
    replay_id = params.get("replay")
    number = page_of(params.get("page"))
    page = (
        replay_page(rights, replay_id, zone, now_ms, open_only=params.get("open") is True, number=number)
        if isinstance(replay_id, int)
        else None
    )
    if page is None:
        raise Refused("There is no such replay any more, or none that you may see.")
    return page.view()
