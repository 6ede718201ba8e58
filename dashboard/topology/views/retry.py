"""The page that previews, tests and creates a retry topology for a queue."""

import json
from http import HTTPStatus

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url
from brokers.core.units.durations import parse_duration_list
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.topology.graph import Node
from brokers.topology.layout import Layout, Position
from brokers.topology.reading import fetch_topology, get_recent_topology
from brokers.topology.retry import RetryPlan, plan_retry
from brokers.topology.retry_policies import RetryRefusedError
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import describe_missing_role, get_broker_or_404, require_vhost_access
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.failures import explain_broker_error
from dashboard.common.metrics.facts import list_broker_states
from dashboard.messages.queries.replays.replay_targets import list_target_queue_names
from dashboard.operations.views.operations import flash_operation_result
from dashboard.topology import actions as retries
from dashboard.topology.forms import DEFAULT_DELAYS, RetryForm
from dashboard.topology.queries.diagram import NodeStyle, build_diagram
from dashboard.topology.queries.node_styles import NodeStyler


@require_http_methods(["GET", "POST"])
def retry_setup_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Preview the retry topology entered in the form. A POST either tests the topology or creates it."""
    rights = get_request_rights(request)
    broker, form = get_broker_or_404(rights, broker_id), request.POST or request.GET
    vhost, queue = form.get("vhost"), form.get("queue", "").strip()
    if not vhost:
        raise Http404("The URL has no vhost. Open this page from Topology.")
    require_vhost_access(rights, broker, vhost)
    waits, dead_letter_queue = form.get("waits", DEFAULT_DELAYS), form.get("letters", "").strip() or (f"{queue}.dlq")
    able = can_run_operation(rights, OPERATIONS["policy.set"], broker_id, vhost)
    delayed = form.get("way") == "delayed"
    retry, trial, problem = None, None, ""
    try:
        if queue:
            # Creating the topology must use the current policies, not cached ones.
            topology = (fetch_topology if request.method == "POST" else get_recent_topology)(broker, vhost)
            retry = plan_retry(topology, vhost, queue, _parse_delays_ms(waits), dead_letter_queue, delayed=delayed)
        if retry is not None and "test" in request.POST:
            trial = retries.send_test_message(get_request_actor(request), broker, vhost, retry)
        elif retry is not None and request.method == "POST":
            flash_operation_result(
                request, broker, retries.set_up_delayed_retries(get_request_actor(request), broker, retry)
            )
            return redirect(build_queue_url(broker_id, vhost, queue))
    except BrokerError as error:
        problem = explain_broker_error(rights, broker, error)
    except (RetryRefusedError, ActionRefusedError) as error:
        problem = str(error)
    context = {
        "broker": broker,
        "vhost": vhost,
        "queue": queue,
        "queues": list_target_queue_names(broker_id, vhost),
        "waits": waits,
        "letters": form.get("letters", ""),
        "delayed": delayed,
        "form": RetryForm(initial=form.dict()),
        "retry": retry,
        "trial": trial,
        "problem": problem,
        "missing": "" if able else describe_missing_role(rights, Role.ADMINISTRATOR, broker, vhost),
    }
    if retry is not None:
        [facts] = list_broker_states(rights, clock.now_ms(), [broker_id])
        looks = NodeStyler(rights, facts, vhost, retry.after, {})

        def get_node_style(node: Node, members: tuple[str, ...]) -> NodeStyle:
            return looks(node, members) if node.name in topology.queues else NodeStyle("new", "")

        context["picture"] = build_diagram(
            retry.build_overview_graph(), get_node_style, layout=_build_retry_diagram_layout(retry)
        )
        context["definitions"] = [
            (
                OPERATIONS[step.operation].title,
                json.dumps(_drop_vhost_and_empty_values(step.values), ensure_ascii=False),
            )
            for step in retry.steps
        ]
    status = HTTPStatus.UNPROCESSABLE_ENTITY if problem and request.method == "POST" else HTTPStatus.OK
    return render(request, "topology/retry.html", context, status=status)


def _build_retry_diagram_layout(retry: RetryPlan) -> Layout[Node]:
    """Lay out the retry diagram, with the queue on the left and the retry steps in order on the right."""
    queue, *following = retry.build_overview_graph().nodes
    places = {node: Position(1, row) for row, node in enumerate(following)}
    return Layout({queue: Position(0, (len(following) - 1) / 2), **places}, {})


def _parse_delays_ms(text: str) -> list[int]:
    try:
        return [round(seconds * 1000) for seconds in parse_duration_list(text)]
    except ValueError as error:
        raise RetryRefusedError(str(error)) from error


def _drop_vhost_and_empty_values(values: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in values.items() if name != "vhost" and value not in ({}, "")}


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/topology/retry", retry_setup_page, name="retry")]
