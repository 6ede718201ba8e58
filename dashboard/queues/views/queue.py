"""The page at /brokers/<id>/queue and its tabs. The Messages and Access tabs have their own modules."""

from http import HTTPStatus

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_list_url, build_queue_url
from brokers.metrics.consumer_states.state import ConsumerState
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import build_broker_not_found_error, get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.charts.plots.figures import ChartDefinition
from dashboard.charts.queries.cards import read_chart_points_for_window
from dashboard.charts.queries.deferred_markers import serialize_markers
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues.definition import build_definition_rows, build_setting_rows
from dashboard.common.queues.fetch_queue import merge_fetched_queue_definition
from dashboard.common.queues.visible_queue import VisibleQueue, find_queue
from dashboard.connections import actions as clients
from dashboard.core.batch import get_batch_time_ms, share_results_within_request
from dashboard.core.in_place import REFRESH_HEADER, allow_prefetch, get_dialog_parent_url
from dashboard.queues.queries.charts import (
    CHART_KEYS,
    build_queue_chart_target,
    build_queue_charts,
    list_stacked_charts,
    select_queue_charts,
)
from dashboard.queues.queries.dead_letter_queues import find_dead_letter_queues
from dashboard.queues.queries.page import build_queue_page
from dashboard.queues.queries.publishers import list_possible_publishers
from dashboard.queues.queries.read_consumers_and_bindings import (
    FetchedQueueDetails,
    fetch_queue_details,
    find_connection_by_opaque_id,
    redact_queue_details_for_user,
)
from dashboard.queues.queries.similar_queues import suggest_similar_queues
from dashboard.queues.queries.stream_readers import ReaderTable, build_reader_table
from dashboard.queues.views.header import build_header_context, get_allowed_actions
from dashboard.timeline.queries import TimelineTarget, list_chart_markers
from dashboard.timeline.views.timeline import build_activity_context


@allow_prefetch
@require_safe
@share_results_within_request()
def queue_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a queue's Overview tab. What is below the first screen loads afterward, unless the page is refreshing."""
    queue = _find_requested_queue(request, broker_id, get_batch_time_ms())
    if queue is None:
        return _render_queue_not_found_page(request, broker_id)
    if not queue.stale and (
        queue.detail.stuck_consumers or queue.get_metric("consumer_state") == ConsumerState.STALLED
    ):
        # As an exception, fetch the details now, so that the status list can name the stuck consumers.
        fetch_queue_details(queue)
    requested_chart = CHART_KEYS.get(request.GET.get("chart", ""), "")
    is_whole = bool(requested_chart) or REFRESH_HEADER in request.headers
    figures = list_stacked_charts(queue)
    context = {
        **_build_overview_context(request, queue, figures if is_whole else figures[:1], only_first_screen=not is_whole),
        "requested_chart": requested_chart,
        "asked": None,
        "readers": _fetch_stream_consumer_table(queue),
    }
    if not is_whole:
        rest_url = f"{reverse('pages:queue_rest', args=[broker_id])}?{request.GET.urlencode()}"
        context |= {"deferred_charts": figures[1:], "rest_url": rest_url}
    return render(request, "queues/page.html", context)


@require_safe
@share_results_within_request()
def queue_rest_fragment(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the Overview tab's other charts, details and message outcomes."""
    queue = _get_queue_or_404(request, broker_id)
    context = _build_overview_context(request, queue, list_stacked_charts(queue)[1:], only_first_screen=False)
    return render(request, "queues/rest.html", context | {"asked": None})


def _build_overview_context(
    request: HttpRequest, queue: VisibleQueue, figures: tuple[ChartDefinition, ...], *, only_first_screen: bool
) -> dict[str, object]:
    rights, zone, now_ms = get_request_rights(request), timezone.get_current_timezone(), get_batch_time_ms()
    page = build_queue_page(rights, queue, zone, now_ms, only_first_screen=only_first_screen)
    charts = build_queue_charts(page, figures, request.GET.dict(), now_ms)
    return {
        **_build_base_context(request, queue),
        **build_header_context(request, queue, "overview", page),
        "page": page,
        "live": page.cells,
        "params": {"broker": queue.facts.id, "vhost": queue.vhost, "name": queue.name, "range": charts.window.range},
        "charts": charts,
    }


@require_safe
def queue_details_fragment(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the parts of the Overview tab that are read from the broker: consumers and bindings."""
    queue = _get_queue_or_404(request, broker_id)
    context = {
        **_build_base_context(request, queue),
        "asked": _fetch_queue_details(queue),
        "readers": _fetch_stream_consumer_table(queue),
    }
    return render(request, "queues/asked.html", context)


@require_safe
def queue_routing_tab(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the Routing tab: bindings, publishers and dead-lettering."""
    queue = _get_queue_or_404(request, broker_id)
    asked = _fetch_queue_details(queue)
    exchanges = {binding.source for binding in asked.bindings or ()}
    context = {
        **_build_base_context(request, queue),
        **build_header_context(request, queue, "routing"),
        "asked": asked,
        "publishers": list_possible_publishers(queue, exchanges) if exchanges else None,
        "dead_letter_queues": find_dead_letter_queues(queue),
    }
    return render(request, "queues/routing.html", context)


@require_safe
def queue_settings_tab(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a queue's Settings tab: how the queue was declared, its effective settings, and where each comes from."""
    queue = _get_queue_or_404(request, broker_id)
    asked, facts = _fetch_queue_details(queue), queue.facts
    detail = merge_fetched_queue_definition(queue.detail, asked.queue)
    nodes = [node.name for node in facts.nodes]
    context = {
        **_build_base_context(request, queue),
        **build_header_context(request, queue, "settings"),
        "asked": asked,
        "detail": detail,
        "definition": build_definition_rows(
            detail, sees_all_vhosts=facts.sees_all_vhosts, why="Not reported by RabbitMQ.", nodes=nodes
        ),
        "settings": build_setting_rows(detail, facts.version.split(" ")[0], asked.policy, asked.operator_policy),
    }
    return render(request, "queues/settings.html", context)


@require_safe
def queue_activity_tab(request: HttpRequest, broker_id: int) -> HttpResponse:
    queue = _get_queue_or_404(request, broker_id)
    activity = build_activity_context(request, TimelineTarget(broker_id, queue.vhost, "queue", queue.name))
    context = {"queue": queue, **activity, **build_header_context(request, queue, "activity")}
    return render(request, "queues/activity.html", context)


@require_http_methods(["GET", "POST"])
def close_consumer_connection(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Ask for confirmation, then close the connection of one of the queue's consumers."""
    queue, rights = _get_queue_or_404(request, broker_id), get_request_rights(request)
    broker, back = get_broker_or_404(rights, broker_id), build_queue_url(broker_id, queue.vhost, queue.name)
    handle = (request.POST or request.GET).get("connection", "")
    if request.method == "GET":
        require_permission(rights, Permission.CLOSE, broker, queue.vhost)
        asked = _fetch_queue_details(queue)
        consumer = next((row for row in asked.consumers or () if handle and row.handle == handle), None)
        context = {
            **_build_base_context(request, queue),
            "broker": broker,
            "asked": asked,
            "consumer": consumer,
            "back": back,
        }
        return render(request, "queues/close.html", context)
    name = find_connection_by_opaque_id(handle, fetch_queue_details(queue).consumers or ())
    try:
        actor = get_request_actor(request)
        result = clients.close_client_connection(actor, broker, queue.vhost, name, parse_posted_confirmation(request))
        messages.success(request, result)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back)
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    return redirect(get_dialog_parent_url(request) or back)


@require_safe
def queue_points_json(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return chart points as JSON, for the time range in the URL. With `part=markers`, return the markers."""
    queue, params = _get_queue_or_404(request, broker_id), request.GET.dict()
    if params.get("part") == "markers":
        target = TimelineTarget(broker_id, queue.vhost, "queue", queue.name)
        return JsonResponse(serialize_markers(list_chart_markers(get_request_rights(request), [target])))
    figures, cadence_ms = select_queue_charts(queue, params), int(queue.facts.cadence_s * 1000)
    chart_target = build_queue_chart_target(queue, figures)
    return JsonResponse(read_chart_points_for_window(chart_target, figures, params, clock.now_ms(), cadence_ms))


def _build_base_context(request: HttpRequest, queue: VisibleQueue) -> dict[str, object]:
    return {"queue": queue, "facts": queue.facts, "can": get_allowed_actions(request, queue)}


def _fetch_queue_details(queue: VisibleQueue) -> FetchedQueueDetails:
    if queue.gone_ms is not None:
        return FetchedQueueDetails(gone=True)
    return redact_queue_details_for_user(fetch_queue_details(queue), queue)


def _fetch_stream_consumer_table(queue: VisibleQueue) -> ReaderTable | None:
    if queue.detail.type != "stream" or queue.gone_ms is not None:
        return None
    zone = timezone.get_current_timezone()
    return build_reader_table(
        queue.facts.id, queue.vhost, queue.name, zone, sees_all_vhosts=queue.facts.sees_all_vhosts
    )


def _find_requested_queue(request: HttpRequest, broker_id: int, now_ms: int) -> VisibleQueue | None:
    vhost, name = request.GET.get("vhost", ""), request.GET.get("name", "")
    return find_queue(get_request_rights(request), broker_id, vhost, name, now_ms)


def _get_queue_or_404(request: HttpRequest, broker_id: int) -> VisibleQueue:
    queue = _find_requested_queue(request, broker_id, clock.now_ms())
    if queue is None:
        raise Http404("This queue doesn’t exist, or you don’t have permission to view it.")
    return queue


def _render_queue_not_found_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    rights, vhost, name = get_request_rights(request), request.GET.get("vhost", ""), request.GET.get("name", "")
    brokers = list_broker_states(rights, clock.now_ms(), [broker_id])
    if not brokers:
        raise build_broker_not_found_error()
    [facts] = brokers
    near = suggest_similar_queues(rights, facts, vhost, name)
    context = {
        "facts": facts,
        "vhost": vhost,
        "name": name,
        "near": near,
        "queues_url": build_queue_list_url(broker_id),
    }
    return render(request, "queues/missing.html", context, status=HTTPStatus.NOT_FOUND)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/queue", queue_view, name="queue"),
    path("brokers/<id:broker_id>/queue/routing", queue_routing_tab, name="queue_routing"),
    path("brokers/<id:broker_id>/queue/settings", queue_settings_tab, name="queue_settings"),
    path("brokers/<id:broker_id>/queue/activity", queue_activity_tab, name="queue_activity"),
    path("brokers/<id:broker_id>/queue/rest", queue_rest_fragment, name="queue_rest"),
    path("brokers/<id:broker_id>/queue/asked", queue_details_fragment, name="queue_asked"),
    path("brokers/<id:broker_id>/queue/close-connection", close_consumer_connection, name="queue_close_connection"),
    path("brokers/<id:broker_id>/queue/points", queue_points_json, name="queue_points"),
]
