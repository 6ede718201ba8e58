"""The topics that a page can subscribe to for live updates.

Each topic has a function, `view(rights, params, zone, now_ms)`, that returns the page's current data. It runs the same
query as the initial page load, in a thread, with `zone` as Django's current time zone. It can raise
`SubscriptionRefused` to end the subscription. `params` comes from the browser and is untrusted.

Users with the same permissions share the result. The function must therefore depend only on `rights.scopes`, not on the
user's identity, unless the topic's `is_personal` returns True.
"""

import datetime as dt
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import parse_qs

import msgspec
from django.utils import timezone

from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_url import ChartUrl, parse_chart_url
from dashboard.charts.queries.page import build_chart_page, build_live_update_for_chart
from dashboard.cluster.queries.nodes.charts import read_live_broker_chart_points
from dashboard.cluster.queries.nodes.page import build_broker_page
from dashboard.cluster.queries.status_page import build_status_page
from dashboard.common.lists.page_builder import build_list_page
from dashboard.common.metrics.data_age import build_stale_data_warning, load_brokers_with_status_fields
from dashboard.common.queues.visible_queue import VisibleQueue, find_queue
from dashboard.core.batch import run_query_or_reuse_stale_result
from dashboard.core.cells import View
from dashboard.core.ids import parse_id
from dashboard.core.time_range.period import parse_period
from dashboard.dashboards.page import build_live_dashboard_view
from dashboard.messages.queries.replays.page import build_replay_page
from dashboard.messages.queries.replays.params import parse_page_number, parse_replay_filter
from dashboard.messages.queries.replays.replay_list import build_replay_list
from dashboard.overview.queries.charts import read_live_overview_points
from dashboard.overview.queries.page import Overview, build_live_overview_numbers, build_overview
from dashboard.overview.queries.totals import build_live_overview_values
from dashboard.problems.queries.filters import MY_TEAMS, Filters
from dashboard.problems.queries.open_problems import find_problem
from dashboard.problems.queries.page import build_problem_list_page
from dashboard.problems.queries.problem_page import build_problem_page
from dashboard.queues.queries.charts import read_live_queue_chart_points
from dashboard.queues.queries.page import build_live_queue_numbers, build_queue_page
from dashboard.shell.list_registry import LISTS
from dashboard.shell.live.refused import SubscriptionRefused, build_broker_not_found_error
from dashboard.shell.live.snapshot_watcher import JOBS
from dashboard.timeline.queries import TimelineTarget, list_chart_markers
from dashboard.timeline.queries.version import hash_latest_timeline_events

Params = Mapping[str, Any]
TopicView = Callable[[Rights, Params, dt.tzinfo, int], View]


def _parse_optional_broker_id(params: Params) -> int | None:
    value = params.get("broker")
    return parse_id(str(value)) or None if isinstance(value, str | int) else None


def _require_broker_id(params: Params) -> int:
    """Return the broker ID in `params`. Raises SubscriptionRefused if it is missing or invalid."""
    broker_id = _parse_optional_broker_id(params)
    if broker_id is None:
        raise SubscriptionRefused("The broker ID is missing or invalid. Reload the page.")
    return broker_id


def _get_subscribed_broker_ids(params: Params) -> frozenset[int] | None:
    """Return the broker in `params` as the only one to watch, or None to watch all brokers."""
    broker_id = _parse_optional_broker_id(params)
    return None if broker_id is None else frozenset({broker_id})


def _get_text_param(params: Params, key: str) -> str:
    value = params.get(key, "")
    return value if isinstance(value, str) else ""


def _build_alerts_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the problems of alert rules, or those that aren't firing yet if the `tab` parameter is `pending`."""
    status = "pending" if params.get("tab") == "pending" else ""
    return _build_problems_view(rights, {"source": "alert", "status": status}, zone, now_ms)


def _load_overview_page(rights: Rights, params: Params, now_ms: int) -> Overview:
    page = build_overview(
        rights, _parse_optional_broker_id(params), _get_text_param(params, "vhost"), now_ms, live=True
    )
    if page is None:
        raise build_broker_not_found_error()
    return page


def _build_overview_view(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    """Return the live data for the Overview page. The `broker`, `vhost` and `range` parameters are optional."""
    page = _load_overview_page(rights, params, now_ms)
    return page.build_live_view(read_live_overview_points(page, _get_text_param(params, "range"), now_ms))


def _build_overview_numbers(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    broker_id, vhost = _parse_optional_broker_id(params), _get_text_param(params, "vhost")
    return build_live_overview_numbers(rights, broker_id, vhost, now_ms)


def _build_all_brokers_view(rights: Rights, _params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    page = _load_overview_page(rights, {}, now_ms)
    return msgspec.structs.replace(page.build_live_view(), cells=build_live_overview_values(page, zone))


def _build_problems_view(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    """Return the live data for the Problems page. `params` holds its filters, broker, vhost and page number."""
    period = parse_period({name: _get_text_param(params, name) for name in ("range", "from", "to")}, now_ms)
    page = build_problem_list_page(
        rights,
        _parse_optional_broker_id(params),
        _get_text_param(params, "vhost"),
        Filters.from_query_params(params, period),
        _get_text_param(params, "page"),
        now_ms,
        recommendations=bool(params["recommendations"]) if "recommendations" in params else None,
        expanded=_get_text_param(params, "expanded"),
    )
    if page is None:
        raise build_broker_not_found_error()
    return page.build_live_view(now_ms // 60_000 if params.get("open") else 0)


def _build_problem_view(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    problem = find_problem(rights, _require_broker_id(params), _get_text_param(params, "key"), now_ms)
    if problem is None:
        raise SubscriptionRefused("This problem doesn’t exist, or you don’t have access to it.")
    return build_problem_page(rights, problem, now_ms).build_live_view()


def _build_broker_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the live data for a broker's page. `exchanges` is the sort order of the exchange table."""
    page = build_broker_page(rights, _require_broker_id(params), zone, now_ms, _get_text_param(params, "exchanges"))
    if page is None:
        raise build_broker_not_found_error()
    charts = read_live_broker_chart_points(page.facts, {"range": _get_text_param(params, "range")}, now_ms)
    return msgspec.structs.replace(page.build_live_view(), charts=charts)


def _require_queue(rights: Rights, params: Params, now_ms: int) -> VisibleQueue:
    vhost, name = _get_text_param(params, "vhost"), _get_text_param(params, "name")
    queue = find_queue(rights, _require_broker_id(params), vhost, name, now_ms)
    if queue is None:
        raise SubscriptionRefused("Queue not found, or you don't have access to it.")
    return queue


def _build_queue_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the live data for a queue's page, with the chart points that `range` and an optional `chart` select."""
    span, chart = _get_text_param(params, "range"), _get_text_param(params, "chart")
    queue = _require_queue(rights, params, now_ms)
    target = TimelineTarget(queue.facts.id, queue.vhost, "queue", queue.name)
    marks = run_query_or_reuse_stale_result(
        ("markers", target), timezone.override(zone)(lambda: list_chart_markers(rights, [target]))
    )
    points = read_live_queue_chart_points(queue, {"range": span, "chart": chart}, now_ms)
    return build_queue_page(rights, queue, zone, now_ms).build_live_view(points, marks)


def _build_queue_numbers(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    vhost, name = _get_text_param(params, "vhost"), _get_text_param(params, "name")
    queue = find_queue(rights, _require_broker_id(params), vhost, name, now_ms)
    return (build_live_queue_numbers(queue) if queue else None) or View({})


def _build_queue_badges_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Build a live update that only signals that the badges in a queue's header have changed."""
    page = build_queue_page(rights, _require_queue(rights, params, now_ms), zone, now_ms, only_first_screen=True)
    return View({}, shape=page.status.badge_shape)


def _get_broker_ids_in_frame(params: Params) -> frozenset[int] | None:
    """Return the brokers that `params` lists in `brokers`, or the one in `broker`, or None for all brokers."""
    listed = params.get("brokers")
    if not isinstance(listed, list):
        return _get_subscribed_broker_ids(params)
    return frozenset(one for one in listed if isinstance(one, int))


def _build_stale_data_warning_view(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    rows = load_brokers_with_status_fields()
    return build_stale_data_warning(rights, rows, now_ms, _get_broker_ids_in_frame(params)).build_live_view()


def _build_charts_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the Charts page's live data, without series that the user may not see. `address` is its query string."""
    return build_live_update_for_chart(build_chart_page(rights, _parse_chart_params(params, zone), zone, now_ms))


def _get_broker_ids_in_chart(params: Params) -> frozenset[int] | None:
    return _parse_chart_params(params, dt.UTC).broker_ids


def _parse_chart_params(params: Params, zone: dt.tzinfo) -> ChartUrl:
    try:
        return parse_chart_url(parse_qs(_get_text_param(params, "address"), max_num_fields=100), zone)
    except ValueError as error:
        raise SubscriptionRefused("The chart's URL is invalid. Reload the page.") from error


def _build_dashboard_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the live data for all panels of the dashboard `params["dashboard"]`, in the page's time range."""
    texts = {name: _get_text_param(params, name) for name in params}
    # Other viewers share one result, which must not include what only one of them can see.
    viewer_rights = rights if _is_personal_dashboard(params) else replace(rights, user_id=None)
    return build_live_dashboard_view(viewer_rights, texts, zone, now_ms)


def _is_personal_dashboard(params: Params) -> bool:
    return params.get("personal") is True


def _build_list_view(rights: Rights, params: Params, _zone: dt.tzinfo, now_ms: int) -> View:
    """Return the live data for the list named in `list`. `broker` is optional, and the rest are URL parameters."""
    listing = LISTS.get(_get_text_param(params, "list"))
    if listing is None:
        raise SubscriptionRefused("List not found. Reload the page.")
    broker_id = _require_broker_id(params) if params.get("broker") is not None else None
    page = build_list_page(listing, rights, listing.parse_query(params), now_ms, broker_id, live=True)
    if page is None:
        raise build_broker_not_found_error()
    return page.build_live_view()


def _build_view_function_for_list(name: str) -> TopicView:
    return lambda rights, params, zone, now_ms: _build_list_view(rights, {**params, "list": name}, zone, now_ms)


def _build_replays_view(rights: Rights, params: Params, zone: dt.tzinfo, _now_ms: int) -> View:
    show, page = parse_replay_filter(params.get("show")), parse_page_number(params.get("page"))
    broker_id, vhost = _parse_optional_broker_id(params), _get_text_param(params, "vhost")
    return build_replay_list(rights, zone, show, page, broker_id=broker_id, vhost=vhost).build_live_view()


def _build_replay_view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    replay_id = params.get("replay")
    number = parse_page_number(params.get("page"))
    page = (
        build_replay_page(rights, replay_id, zone, now_ms, open_only=params.get("open") is True, number=number)
        if isinstance(replay_id, int)
        else None
    )
    if page is None:
        raise SubscriptionRefused("Replay not found, or you don't have access to it.")
    return page.build_live_view()


def _build_timeline_view(rights: Rights, params: Params, _zone: dt.tzinfo, _now_ms: int) -> View:
    """Build a live update that only signals that the timeline has changed."""
    target = TimelineTarget(
        _parse_optional_broker_id(params), *(_get_text_param(params, key) for key in ("vhost", "kind", "name"))
    )
    return View({}, shape=hash_latest_timeline_events(rights, target))


def _list_replay_update_sources(params: Params) -> frozenset[int]:
    return frozenset({JOBS}) | (_get_subscribed_broker_ids(params) or frozenset())


@dataclass(frozen=True, slots=True)
class Topic:
    """A kind of live update that a page can subscribe to.

    `brokers` is a function that returns the IDs of the brokers to watch for changes, or None to watch all brokers.
    """

    view: TopicView
    brokers: Callable[[Params], frozenset[int] | None] = _get_subscribed_broker_ids
    # Whether the view depends on the user, and so can't be shared with other users.
    is_personal: Callable[[Params], bool] = lambda _params: False
    # The cells of `view` that are quick to compute. After a poll, they are sent first.
    numbers: TopicView | None = None


TOPICS: dict[str, Topic] = {
    "alerts": Topic(_build_alerts_view),
    "explore": Topic(_build_charts_view, _get_broker_ids_in_chart),
    "dashboard": Topic(_build_dashboard_view, is_personal=_is_personal_dashboard),
    "fleet": Topic(_build_all_brokers_view),
    "overview": Topic(_build_overview_view, numbers=_build_overview_numbers),
    "problems": Topic(
        _build_problems_view, is_personal=lambda params: Filters.from_query_params(params).owner == MY_TEAMS
    ),
    "problem": Topic(_build_problem_view),
    "timeline": Topic(_build_timeline_view),
    "late": Topic(_build_stale_data_warning_view, _get_broker_ids_in_frame),
    "broker": Topic(_build_broker_view),
    "collector": Topic(lambda rights, _params, _zone, now_ms: build_status_page(rights, now_ms).build_live_view()),
    "queue": Topic(_build_queue_view, numbers=_build_queue_numbers),
    "queue_badges": Topic(_build_queue_badges_view),
    "queues": Topic(_build_view_function_for_list("queues")),
    "list": Topic(_build_list_view),
    "dead_letters": Topic(_build_view_function_for_list("dead_letters")),
    "replays": Topic(_build_replays_view, _list_replay_update_sources),
    "replay": Topic(_build_replay_view, _list_replay_update_sources),
}
