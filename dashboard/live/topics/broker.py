"""Topic `broker`: one broker's page. Parameters: `broker`, its id, `range` where its charts follow, and
`exchanges`, the order of its exchanges."""

from __future__ import annotations

import datetime as dt

import msgspec

from dashboard.accounts.rights import Rights
from dashboard.cells import View
from dashboard.live.refused import no_such_broker
from dashboard.live.topics.params import Params, broker_id
from dashboard.queries.broker.charts import broker_live
from dashboard.queries.broker.page import broker_page


def view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the broker's view. Raises Refused where the person does not see it or it is gone."""
    order = params.get("exchanges", "")
    page = broker_page(rights, broker_id(params), zone, now_ms, order if isinstance(order, str) else "")
    if page is None:
        raise no_such_broker()
    span = params.get("range", "")
    window = {"range": span if isinstance(span, str) else ""}
    return msgspec.structs.replace(page.view(), charts=broker_live(page.facts, window, now_ms))
