"""Topic `queue`: one queue's page. Parameters: `broker`, `vhost`, `name`, and `range` where its charts follow."""

from __future__ import annotations

import datetime as dt

from dashboard.accounts.rights import Rights
from dashboard.cells import View
from dashboard.live.refused import Refused
from dashboard.live.topics.params import Params, broker_id
from dashboard.queries.charts.alert_marks import queue_marks
from dashboard.queries.queue.charts import queue_live
from dashboard.queries.queue.page import queue_page
from dashboard.queries.queue.visible_queue import find_queue


def view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the queue's view. Raises Refused alike where the person may not see it and where it never was."""
    vhost, name, span = (_text(params, key) for key in ("vhost", "name", "range"))
    queue = find_queue(rights, broker_id(params), vhost, name, now_ms)
    if queue is None:
        raise Refused("There is no such queue, or none that you may see.")
    noted = queue_marks(rights, queue.facts.id, vhost, name, zone, now_ms)
    return queue_page(queue, zone, now_ms, noted).view(queue_live(queue, {"range": span}, now_ms))


def _text(params: Params, key: str) -> str:
    value = params.get(key, "")
    return value if isinstance(value, str) else ""
