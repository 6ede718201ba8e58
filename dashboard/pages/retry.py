"""The page at /brokers/<id>/topology/retry: a retry for a queue, shown before anything is made."""

from __future__ import annotations

import json
from http import HTTPStatus

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from brokers import leases
from brokers.alerts.durations import seconds_of
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.topology.graph import Node
from brokers.topology.layout import Layout, Place
from brokers.topology.reading import read_topology, recent_topology
from brokers.topology.retry import Retry, RetryRefusedError, plan_retry
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost, refusal
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import retries
from dashboard.acting.failures import explain
from dashboard.forms.topology import DEFAULT_DELAYS, RetryForm
from dashboard.pages.operations import tell_done
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.queues.addresses import queue_url
from dashboard.queries.replays.replay_targets import queue_names
from dashboard.queries.topology.node_styles import NodeStyles
from dashboard.queries.topology.picture import NodeStyle, picture


@never_cache
@require_http_methods(["GET", "POST"])
def retry_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the retry that the fields describe; after a POST, test or build it."""
    rights = rights_for(request)
    broker, form = broker_or_404(rights, broker_id), request.POST or request.GET
    vhost, queue = form.get("vhost"), form.get("queue", "").strip()
    if not vhost:
        raise Http404("The URL has no vhost. Open this page from Topology.")
    check_vhost(rights, broker, vhost)
    waits, letters = form.get("waits", DEFAULT_DELAYS), form.get("letters", "").strip() or (f"{queue}.dlq")
    able = may(rights, OPERATIONS["policy.set"], broker_id, vhost)
    delayed = form.get("way") == "delayed"
    retry, trial, problem = None, None, ""
    try:
        if queue:
            # What is built rests on the policies of now.
            topology = (read_topology if request.method == "POST" else recent_topology)(broker, vhost)
            retry = plan_retry(topology, vhost, queue, _waits_ms(waits), letters, delayed=delayed)
        if retry is not None and "test" in request.POST:
            trial = retries.send_test_message(by_request(request), broker, vhost, retry)
        elif retry is not None and request.method == "POST":
            tell_done(request, broker, retries.build(by_request(request), broker, retry))
            return redirect(queue_url(broker_id, vhost, queue))
    except BrokerError as error:
        problem = explain(rights, broker, error)
    except (RetryRefusedError, ActRefusedError) as error:
        problem = str(error)
    context = {
        "broker": broker,
        "vhost": vhost,
        "queue": queue,
        "queues": queue_names(broker_id, vhost),
        "waits": waits,
        "letters": form.get("letters", ""),
        "delayed": delayed,
        "form": RetryForm(initial=form.dict()),
        "retry": retry,
        "trial": trial,
        "problem": problem,
        "missing": "" if able else refusal(rights, Role.ADMINISTRATOR, broker, vhost),
    }
    if retry is not None:
        [facts] = facts_of(rights, leases.now_ms(), [broker_id])
        looks = NodeStyles(rights, facts, vhost, retry.after, {})

        def look(node: Node, members: tuple[str, ...]) -> NodeStyle:
            return looks(node, members) if node.name in topology.queues else NodeStyle("new", "")

        context["picture"] = picture(retry.outline(), look, layout=_steps_downwards(retry))
        context["definitions"] = [
            (OPERATIONS[step.operation].title, json.dumps(_without(step.values), ensure_ascii=False))
            for step in retry.steps
        ]
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem and request.method == "POST" else HTTPStatus.OK
    return render(request, "topology/retry.html", context, status=status)


def _steps_downwards(retry: Retry) -> Layout[Node]:
    """Place the queue on the left, and what follows it on the right: in the order in which a message gets there."""
    queue, *following = retry.outline().nodes
    places = {node: Place(1, row) for row, node in enumerate(following)}
    return Layout({queue: Place(0, (len(following) - 1) / 2), **places}, {})


def _waits_ms(text: str) -> list[int]:
    try:
        return [round(seconds_of(wait) * 1000) for wait in text.split(",") if wait.strip()]
    except ValueError as error:
        raise RetryRefusedError(str(error)) from error


def _without(values: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in values.items() if name != "vhost" and value not in ({}, "")}


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/topology/retry", retry_page, name="retry")]
