"""What a page can subscribe to: a function a topic, which makes the whole view of one moment.

A topic's function `view(rights, params, zone, now_ms) -> View` calls the query that drew the page's first paint. It is
called in a thread, with `zone` active as Django's current time zone. `params` is what the browser sent: untrusted. It
raises `Refused` with a sentence. The same view is shared by all sockets whose people have the same scopes: it must
depend on `rights.scopes` alone, not on who the person is.
"""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qs

import msgspec
from django.db.models import Max

from brokers.alerts.models import Change
from dashboard.accounts.rights import Rights
from dashboard.cells import View
from dashboard.charts.address import ChartAddress, read_address
from dashboard.ids import id_of
from dashboard.lists.page import list_page
from dashboard.lists.registry import LISTS
from dashboard.live.refused import Refused, no_such_broker
from dashboard.live.snapshot_watcher import JOBS
from dashboard.queries.alerts.live import alerts_view
from dashboard.queries.broker.charts import broker_live
from dashboard.queries.broker.page import broker_page
from dashboard.queries.charts.alert_marks import queue_marks
from dashboard.queries.charts.page import chart_page, live
from dashboard.queries.collector.page import collector
from dashboard.queries.figures.figure_age import late_figures, watched_brokers
from dashboard.queries.overview.charts import live_points
from dashboard.queries.overview.page import Overview, overview
from dashboard.queries.overview.totals import fleet_cells
from dashboard.queries.problems.page import problems_page
from dashboard.queries.queue_page.charts import queue_live
from dashboard.queries.queue_page.page import queue_page
from dashboard.queries.queue_page.visible_queue import find_queue
from dashboard.queries.replays.page import replay_page
from dashboard.queries.replays.params import page_of, show_of
from dashboard.queries.replays.replay_list import replay_list

Params = Mapping[str, Any]
TopicView = Callable[[Rights, Params, dt.tzinfo, int], View]

# The page of alerts shows every broker's, so each poll of any of them may change a figure on it. While no alert
# changes, working it out takes this share of the time at most.
_ALERTS_SHARE = 0.05
_alert_views: dict[Hashable, tuple[float, View]] = {}


def _optional_broker_id(params: Params) -> int | None:
    value = params.get("broker")
    return id_of(str(value)) or None if isinstance(value, str | int) else None


def _broker_id(params: Params) -> int:
    """Return the broker that `params["broker"]` names. Raises Refused."""
    broker_id = _optional_broker_id(params)
    if broker_id is None:
        raise Refused("The broker ID is missing or invalid. Reload the page.")
    return broker_id


def _named_brokers(params: Params) -> frozenset[int] | None:
    """Return the broker of `params["broker"]`, by itself; None, every broker, where it names none."""
    broker_id = _optional_broker_id(params)
    return None if broker_id is None else frozenset({broker_id})


def _text(params: Params, key: str) -> str:
    value = params.get(key, "")
    return value if isinstance(value, str) else ""


def _alerts(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """What fires, or with `tab` *pending* what may."""
    pending = params.get("tab") == "pending"
    newest = Change.objects.aggregate(newest=Max("id"))["newest"]
    key = rights.scopes, pending, str(zone), newest
    until, view = _alert_views.get(key, (0.0, None))
    began = time.monotonic()
    if view is None or began >= until:
        view = alerts_view(rights, zone, now_ms, pending=pending)
        for old in [other for other, (ends, _) in _alert_views.items() if ends < began]:
            _alert_views.pop(old, None)
        _alert_views[key] = time.monotonic() + (time.monotonic() - began) / _ALERTS_SHARE, view
    return view


def _overview_page(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> Overview:
    page = overview(rights, _optional_broker_id(params), _text(params, "vhost"), zone, now_ms, live=True)
    if page is None:
        raise no_such_broker()
    return page


def _overview(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Overview: an optional `broker` and `vhost`, and the `range` of its charts."""
    page = _overview_page(rights, params, zone, now_ms)
    return page.view(live_points(page, _text(params, "range"), now_ms))


def _fleet(rights: Rights, _params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """All brokers and their totals."""
    page = _overview_page(rights, {}, zone, now_ms)
    return msgspec.structs.replace(page.view(), cells=fleet_cells(page, zone))


def _problems(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    """Problems: an optional `broker`, `vhost` and `page`."""
    vhost, number = _text(params, "vhost"), _text(params, "page")
    page = problems_page(rights, _optional_broker_id(params), vhost, number, now_ms, live=True)
    if page is None:
        raise no_such_broker()
    return page.view()


def _broker(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """One broker's page: `broker`, `range` where its charts follow, and `exchanges`, the order of its exchanges."""
    page = broker_page(rights, _broker_id(params), zone, now_ms, _text(params, "exchanges"))
    if page is None:
        raise no_such_broker()
    charts = broker_live(page.facts, {"range": _text(params, "range")}, now_ms)
    return msgspec.structs.replace(page.view(), charts=charts)


def _queue(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """One queue's page: `broker`, `vhost`, `name`, and for live points `range` and optionally `chart`."""
    vhost, name, span, chart = (_text(params, key) for key in ("vhost", "name", "range", "chart"))
    queue = find_queue(rights, _broker_id(params), vhost, name, now_ms)
    if queue is None:
        raise Refused("Queue not found, or you don't have access to it.")
    marks = queue_marks(rights, queue.facts.id, vhost, name, zone, now_ms)
    return queue_page(rights, queue, zone, now_ms, marks).view(
        queue_live(queue, {"range": span, "chart": chart}, now_ms)
    )


def _late(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    """The brokers whose figures are late. With `broker` it is about that one, else about all."""
    return late_figures(rights, watched_brokers(), now_ms, _optional_broker_id(params)).view()


def _explore(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """The page of charts: `address` has its series and window. What the person may not see is left out."""
    return live(chart_page(rights, _chart_address(params, zone), zone, now_ms))


def _charted_brokers(params: Params) -> frozenset[int]:
    return frozenset(source.broker_id for source in _chart_address(params, dt.UTC).sources)


def _chart_address(params: Params, zone: dt.tzinfo) -> ChartAddress:
    try:
        return read_address(parse_qs(_text(params, "address"), max_num_fields=100), zone)
    except ValueError as error:
        raise Refused("The chart's URL is invalid. Reload the page.") from error


def _list(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """A page of any list: `list`, its name, the parameters of its address, and `broker` where it has one."""
    listing = LISTS.get(_text(params, "list"))
    if listing is None:
        raise Refused("List not found. Reload the page.")
    broker_id = _broker_id(params) if params.get("broker") is not None else None
    page = list_page(listing, rights, listing.read(params), zone, now_ms, broker_id, live=True)
    if page is None:
        raise no_such_broker()
    return page.view()


def _named_list(name: str) -> TopicView:
    """Return the view of a list that had a topic of its own before there was `list`."""
    return lambda rights, params, zone, now_ms: _list(rights, {**params, "list": name}, zone, now_ms)


def _replays(rights: Rights, params: Params, zone: dt.tzinfo, _now_ms: int) -> View:
    """The list of replays: `show`, `page`, and the scope: `broker` and `vhost`."""
    show, page = show_of(params.get("show")), page_of(params.get("page"))
    broker_id, vhost = _optional_broker_id(params), _text(params, "vhost")
    return replay_list(rights, zone, show, page, broker_id=broker_id, vhost=vhost).view()


def _replay(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """One replay: `replay`, `broker`, `open` and `page`."""
    replay_id = params.get("replay")
    number = page_of(params.get("page"))
    page = (
        replay_page(rights, replay_id, zone, now_ms, open_only=params.get("open") is True, number=number)
        if isinstance(replay_id, int)
        else None
    )
    if page is None:
        raise Refused("Replay not found, or you don't have access to it.")
    return page.view()


def _jobs_and_broker(params: Params) -> frozenset[int]:
    return frozenset({JOBS}) | (_named_brokers(params) or frozenset())


@dataclass(frozen=True, slots=True)
class Topic:
    """One topic. `brokers` tells whose news it is woken by: ids, or None for every broker's."""

    view: TopicView
    brokers: Callable[[Params], frozenset[int] | None] = _named_brokers


TOPICS: dict[str, Topic] = {
    "alerts": Topic(_alerts),
    "explore": Topic(_explore, _charted_brokers),
    "fleet": Topic(_fleet),
    "overview": Topic(_overview),
    "problems": Topic(_problems),
    "late": Topic(_late),
    "broker": Topic(_broker),
    "collector": Topic(lambda rights, _params, _zone, now_ms: collector(rights, now_ms).view()),
    "queue": Topic(_queue),
    "queues": Topic(_named_list("queues")),
    "list": Topic(_list),
    "dead_letters": Topic(_named_list("dead_letters")),
    "replays": Topic(_replays, _jobs_and_broker),
    "replay": Topic(_replay, _jobs_and_broker),
}
