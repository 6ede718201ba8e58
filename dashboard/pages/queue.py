"""The page at /brokers/<id>/queue and its tabs. The Messages and Access tabs have their own modules."""

from __future__ import annotations

from http import HTTPStatus

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.lag.state import ConsumerState
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, no_such_broker, require_power
from dashboard.accounts.rights import Power, rights_for
from dashboard.acting import clients, newest_only
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.in_place import page_behind
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.queue_header import allowed_actions, queue_header
from dashboard.queries.activity import recent_activity
from dashboard.queries.charts.alert_marks import queue_marks
from dashboard.queries.charts.cards import window_points
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.queue_page.charts import chart_switch, chosen_view, figures_for, queue_charts, subject_of
from dashboard.queries.queue_page.dead_letter_queues import dead_letter_queues
from dashboard.queries.queue_page.definition import rows
from dashboard.queries.queue_page.fetch_queue import detail_with
from dashboard.queries.queue_page.handles import connection_of
from dashboard.queries.queue_page.newest_only import purpose
from dashboard.queries.queue_page.page import queue_page
from dashboard.queries.queue_page.publishers import publishers_of
from dashboard.queries.queue_page.read_consumers_and_bindings import QueueAnswer, for_person, read_details, settings_of
from dashboard.queries.queue_page.similar_queues import nearest
from dashboard.queries.queue_page.stream_readers import ReaderTable, reading
from dashboard.queries.queue_page.visible_queue import VisibleQueue, find_queue
from dashboard.queries.queues.addresses import queue_url, queues_url

_ACTIVITY_SHOWN = 50


@never_cache
@require_safe
def queue_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the Overview tab. A second request loads consumers and bindings, so the page doesn't wait for them."""
    rights, now_ms, zone = rights_for(request), leases.now_ms(), timezone.get_current_timezone()
    queue = _find(request, broker_id)
    if queue is None:
        return _missing(request, broker_id)
    if not queue.stale and (queue.detail.stuck_consumers or queue.figure("consumer_state") == ConsumerState.STALLED):
        # The exception: the status list should name the stuck consumers right away.
        read_details(queue)
    params = request.GET.dict()
    marks = queue_marks(rights, broker_id, queue.vhost, queue.name, zone, now_ms)
    page = queue_page(rights, queue, zone, now_ms, marks)
    charts = queue_charts(queue, params, now_ms, timezone.get_current_timezone_name(), marks)
    place = {"broker": broker_id, "vhost": queue.vhost, "name": queue.name}
    context = {
        **_context(request, queue),
        **queue_header(request, queue, "overview", page),
        "page": page,
        "live": page.cells,
        "params": {**place, "range": charts.window.range, "chart": chosen_view(params)},
        "charts": charts,
        "chart_key": next(iter(charts.cards)),
        "switch": chart_switch(queue, params),
        "asked": None,
        "readers": _readers(queue),
        "purpose": purpose(queue, zone),
    }
    return render(request, "pages/queue.html", context)


@never_cache
@require_safe
def queue_asked_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the parts of the Overview tab that are read from the broker: consumers and bindings."""
    queue = _queue_or_404(request, broker_id)
    context = {**_context(request, queue), "asked": _details(queue), "readers": _readers(queue)}
    return render(request, "pages/queue_asked.html", context)


@never_cache
@require_safe
def queue_routing(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the Routing tab: bindings, publishers and dead-lettering."""
    queue = _queue_or_404(request, broker_id)
    asked = _details(queue)
    exchanges = {binding.source for binding in asked.bindings or ()}
    context = {
        **_context(request, queue),
        **queue_header(request, queue, "routing"),
        "asked": asked,
        "publishers": publishers_of(queue, exchanges) if exchanges else None,
        "dead_letter_queues": dead_letter_queues(queue),
    }
    return render(request, "pages/queue_routing.html", context)


@never_cache
@require_safe
def queue_settings(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the Settings tab: the definition, and each effective setting with its source."""
    queue = _queue_or_404(request, broker_id)
    asked, facts = _details(queue), queue.facts
    detail = detail_with(queue.detail, asked.queue)
    nodes = [node.name for node in facts.nodes]
    context = {
        **_context(request, queue),
        **queue_header(request, queue, "settings"),
        "asked": asked,
        "detail": detail,
        "definition": rows(detail, sees_all_vhosts=facts.sees_all_vhosts, why="Not reported by RabbitMQ.", nodes=nodes),
        "settings": settings_of(asked, detail, facts.version.split(" ")[0]),
        "purpose": purpose(queue, timezone.get_current_timezone()),
    }
    return render(request, "pages/queue_settings.html", context)


@never_cache
@require_safe
def queue_activity(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the Activity tab."""
    queue = _queue_or_404(request, broker_id)
    activity = recent_activity(rights_for(request), broker_id, queue.vhost, "queue", queue.name, limit=_ACTIVITY_SHOWN)
    context = {"queue": queue, "activity": activity, **queue_header(request, queue, "activity")}
    return render(request, "pages/queue_activity.html", context)


@require_POST
def queue_newest_only(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Set whether a full queue is meant to drop its oldest messages."""
    queue = _queue_or_404(request, broker_id)
    broker = broker_or_404(rights_for(request), broker_id)
    newest_only.mark(
        by_request(request), broker, queue.vhost, queue.name, newest_only=request.POST.get("newest_only") == "yes"
    )
    return redirect(page_behind(request) or queue_url(broker_id, queue.vhost, queue.name))


@never_cache
@require_http_methods(["GET", "POST"])
def queue_close_connection(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Confirm and close the connection of one of the queue's consumers. `connection` is its handle."""
    queue, rights = _queue_or_404(request, broker_id), rights_for(request)
    broker, back = broker_or_404(rights, broker_id), queue_url(broker_id, queue.vhost, queue.name)
    handle = (request.POST or request.GET).get("connection", "")
    if request.method == "GET":
        require_power(rights, Power.CLOSE, broker, queue.vhost)
        asked = _details(queue)
        consumer = next((row for row in asked.consumers or () if handle and row.handle == handle), None)
        context = {**_context(request, queue), "broker": broker, "asked": asked, "consumer": consumer, "back": back}
        return render(request, "pages/queue_close.html", context)
    name = connection_of(handle, read_details(queue).consumers or ())
    try:
        messages.success(request, clients.close(by_request(request), broker, queue.vhost, name, consent_of(request)))
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, back)
    except ActRefusedError as error:
        messages.warning(request, str(error))
    return redirect(page_behind(request) or back)


@never_cache
@require_safe
def queue_points(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return chart points as JSON, for the time range in the URL."""
    queue, params = _queue_or_404(request, broker_id), request.GET.dict()
    figures, cadence_ms = figures_for(params), int(queue.facts.cadence_s * 1000)
    return JsonResponse(window_points(subject_of(queue, figures), figures, params, leases.now_ms(), cadence_ms))


def _context(request: HttpRequest, queue: VisibleQueue) -> dict[str, object]:
    return {"queue": queue, "facts": queue.facts, "can": allowed_actions(request, queue)}


def _details(queue: VisibleQueue) -> QueueAnswer:
    if queue.gone_ms is not None:
        return QueueAnswer(gone=True)
    return for_person(read_details(queue), queue)


def _readers(queue: VisibleQueue) -> ReaderTable | None:
    if queue.detail.type != "stream" or queue.gone_ms is not None:
        return None
    zone = timezone.get_current_timezone()
    return reading(queue.facts.id, queue.vhost, queue.name, zone, sees_all_vhosts=queue.facts.sees_all_vhosts)


def _find(request: HttpRequest, broker_id: int) -> VisibleQueue | None:
    vhost, name = request.GET.get("vhost", ""), request.GET.get("name", "")
    return find_queue(rights_for(request), broker_id, vhost, name, leases.now_ms())


def _queue_or_404(request: HttpRequest, broker_id: int) -> VisibleQueue:
    queue = _find(request, broker_id)
    if queue is None:
        raise Http404("This queue doesn’t exist, or you don’t have permission to view it.")
    return queue


def _missing(request: HttpRequest, broker_id: int) -> HttpResponse:
    rights, vhost, name = rights_for(request), request.GET.get("vhost", ""), request.GET.get("name", "")
    brokers = facts_of(rights, leases.now_ms(), [broker_id])
    if not brokers:
        raise no_such_broker()
    [facts] = brokers
    near = nearest(rights, facts, vhost, name)
    context = {"facts": facts, "vhost": vhost, "name": name, "near": near, "queues_url": queues_url(broker_id)}
    return render(request, "pages/queue_missing.html", context, status=HTTPStatus.NOT_FOUND)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/queue", queue_view, name="queue"),
    path("brokers/<id:broker_id>/queue/routing", queue_routing, name="queue_routing"),
    path("brokers/<id:broker_id>/queue/settings", queue_settings, name="queue_settings"),
    path("brokers/<id:broker_id>/queue/activity", queue_activity, name="queue_activity"),
    path("brokers/<id:broker_id>/queue/asked", queue_asked_view, name="queue_asked"),
    path("brokers/<id:broker_id>/queue/close-connection", queue_close_connection, name="queue_close_connection"),
    path("brokers/<id:broker_id>/queue/newest-only", queue_newest_only, name="queue_newest_only"),
    path("brokers/<id:broker_id>/queue/points", queue_points, name="queue_points"),
]
