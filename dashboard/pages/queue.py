"""The page at /brokers/<id>/queue: one queue, its charts, its definition, its bindings and consumers."""

from __future__ import annotations

from urllib.parse import urlencode

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST, require_safe

from brokers import leases
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, no_such_broker
from dashboard.accounts.operation_rights import offered
from dashboard.accounts.rights import Power, Rights, Role, rights_for
from dashboard.acting import clients, newest_only
from dashboard.charts.figures import queue_figures
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.queries.charts.alert_marks import queue_marks
from dashboard.queries.charts.cards import window_points
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.queue_page import read_consumers_and_bindings as queue_asked
from dashboard.queries.queue_page.charts import queue_charts, subject_of
from dashboard.queries.queue_page.consumer_rows import at_fault
from dashboard.queries.queue_page.definition import rows
from dashboard.queries.queue_page.handles import connection_of
from dashboard.queries.queue_page.newest_only import purpose
from dashboard.queries.queue_page.page import queue_page
from dashboard.queries.queue_page.similar_queues import nearest
from dashboard.queries.queue_page.stream_readers import ReaderTable, reading
from dashboard.queries.queue_page.visible_queue import VisibleQueue, find_queue
from dashboard.queries.queues.addresses import queue_url, queues_url

_OFFERED = ("binding.add", "queue.purge", "queue.delete")


@never_cache
@require_safe
def queue_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a queue; 404 with the nearest names where there is none that the person may see."""
    rights, now_ms, zone = rights_for(request), leases.now_ms(), timezone.get_current_timezone()
    vhost, name = request.GET.get("vhost", ""), request.GET.get("name", "")
    queue = find_queue(rights, broker_id, vhost, name, now_ms)
    if queue is None:
        return _missing(request, rights, broker_id, vhost, name)
    noted = queue_marks(rights, broker_id, vhost, name, zone, now_ms)
    page = queue_page(queue, zone, now_ms, noted)
    charts = queue_charts(queue, request.GET.dict(), now_ms, timezone.get_current_timezone_name(), noted)
    context = {
        "page": page,
        "queue": queue,
        "facts": queue.facts,
        "live": page.cells,
        "charts": charts,
        "params": {"broker": broker_id, "vhost": vhost, "name": name, "range": charts.window.range},
        "rights": rights,
        "may": {Role.OPERATOR.value: rights.may(Role.OPERATOR, broker_id)},
        "address": urlencode({"vhost": vhost, "name": name}),
        "queues_url": queues_url(broker_id, vhost=vhost),
        "all_queues_url": queues_url(broker_id),
        "definition": page.definition,
        "settings": page.settings,
        "asked": None,
        "readers": _readers(queue),
        "purpose": purpose(queue, zone),
        "may_mark": rights.may(Role.OPERATOR, broker_id, vhost),
        "may_publish": rights.can(Power.REPLAY, broker_id, vhost),
        "offers": offered(rights, broker_id, vhost, _OFFERED),
    }
    return render(request, "pages/queue.html", context)


@require_POST
def queue_newest_only(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Mark a queue as keeping only its newest messages, or take that back, and show it again."""
    queue = _queue_or_404(request, broker_id)
    broker = broker_or_404(rights_for(request), broker_id)
    newest_only.mark(
        by_request(request), broker, queue.vhost, queue.name, newest_only=request.POST.get("newest_only") == "yes"
    )
    return redirect(queue_url(broker_id, queue.vhost, queue.name))


@require_POST
def queue_close_connection(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Close the connection of a consumer (`connection`), and show the queue again."""
    queue = _queue_or_404(request, broker_id)
    broker = broker_or_404(rights_for(request), broker_id)
    name = connection_of(request.POST.get("connection", ""), queue_asked.ask(queue).consumers or ())
    try:
        messages.success(request, clients.close(by_request(request), broker, queue.vhost, name, consent_of(request)))
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, queue_url(broker_id, queue.vhost, queue.name))
    except ActRefusedError as error:
        messages.warning(request, str(error))
    queue_asked.forget()
    return redirect(queue_url(broker_id, queue.vhost, queue.name))


def _readers(queue: VisibleQueue) -> ReaderTable | None:
    if queue.detail.type != "stream":
        return None
    zone = timezone.get_current_timezone()
    return reading(queue.facts.id, queue.vhost, queue.name, zone, sees_all_vhosts=queue.facts.sees_all_vhosts)


@never_cache
@require_safe
def queue_asked_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Answer what the broker itself is asked for: consumers, bindings, where settings come from."""
    queue = _queue_or_404(request, broker_id)
    reading = queue_asked.for_person(queue_asked.ask(queue), queue)
    detail = queue_asked.detail_with(queue.detail, reading.queue)
    context = {
        "queue": queue,
        "facts": queue.facts,
        "asked": reading,
        "at_fault": at_fault(reading.consumers),
        "may_close": rights_for(request).can(Power.CLOSE, broker_id, queue.vhost),
        "address": urlencode({"vhost": queue.vhost, "name": queue.name}),
        "readers": _readers(queue),
        "definition": rows(
            detail,
            sees_all_vhosts=queue.facts.sees_all_vhosts,
            why="The broker does not report it.",
            nodes=[node.name for node in queue.facts.nodes],
        ),
        "settings": queue_asked.settings_of(reading, detail, queue.facts.version.split(" ")[0]),
        "at_ms": leases.now_ms(),
    }
    if detail.type == "quorum" and len(queue.facts.nodes) > 1:
        offers = offered(rights_for(request), broker_id, queue.vhost, ("replica.add", "replica.delete"))
        context["replica_offers"] = [operation for operation in offers if operation.is_in(queue.facts.version)]
    return render(request, "pages/queue_asked.html", context)


@never_cache
@require_safe
def queue_points(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Answer the points of the queue's charts as JSON, for the window that the address names."""
    queue = _queue_or_404(request, broker_id)
    return JsonResponse(
        window_points(
            subject_of(queue), queue_figures(), request.GET.dict(), leases.now_ms(), int(queue.facts.cadence_s * 1000)
        )
    )


def _queue_or_404(request: HttpRequest, broker_id: int) -> VisibleQueue:
    vhost, name = request.GET.get("vhost", ""), request.GET.get("name", "")
    queue = find_queue(rights_for(request), broker_id, vhost, name, leases.now_ms())
    if queue is None:
        raise Http404("There is no such queue, or none that you may see.")
    return queue


def _missing(request: HttpRequest, rights: Rights, broker_id: int, vhost: str, name: str) -> HttpResponse:
    brokers = facts_of(rights, leases.now_ms(), [broker_id])
    if not brokers:
        raise no_such_broker()
    [facts] = brokers
    context = {
        "facts": facts,
        "vhost": vhost,
        "name": name,
        "near": nearest(rights, facts, vhost, name),
        "queues_url": queues_url(broker_id),
        "rights": rights,
    }
    return render(request, "pages/queue_missing.html", context, status=404)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/queue", queue_view, name="queue"),
    path("brokers/<id:broker_id>/queue/asked", queue_asked_view, name="queue_asked"),
    path("brokers/<id:broker_id>/queue/close-connection", queue_close_connection, name="queue_close_connection"),
    path("brokers/<id:broker_id>/queue/newest-only", queue_newest_only, name="queue_newest_only"),
    path("brokers/<id:broker_id>/queue/points", queue_points, name="queue_points"),
]
