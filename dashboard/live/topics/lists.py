"""Topic `list`: a page of any list. Parameters: `list`, its name, those of its address, and `broker` where it has one.

The lists that had a topic of their own before keep it.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable

from dashboard.accounts.rights import Rights
from dashboard.cells import View
from dashboard.lists.page import list_page
from dashboard.lists.registry import LISTS
from dashboard.live.refused import Refused, no_such_broker
from dashboard.live.topics.params import Params, broker_id


def view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the list's view. Raises Refused where the person does not see its broker or that is gone."""
    name = params.get("list")
    listing = LISTS.get(name) if isinstance(name, str) else None
    if listing is None:
        raise Refused("There is no such list. Reload the page.")
    only_broker = broker_id(params) if params.get("broker") is not None else None
    page = list_page(listing, rights, listing.read(params), zone, now_ms, only_broker, live=True)
    if page is None:
        raise no_such_broker()
    return page.view()


def named(name: str) -> Callable[[Rights, Params, dt.tzinfo, int], View]:
    """Return the view of a list under a topic of its own."""
    return lambda rights, params, zone, now_ms: view(rights, {**params, "list": name}, zone, now_ms)
