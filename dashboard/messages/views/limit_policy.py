"""The notice and the dialog for the policy that removes a dead-letter queue's delivery limit."""

import json
from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe
from django_htmx.http import HTMX_STOP_POLLING

from brokers.core import clock
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.messages.follow.status import get_auto_scan_status
from brokers.messages.reading.delivery_limit.permanent_policy import CANNOT_APPLY, LimitPolicyPlan, LimitPolicyState
from brokers.messages.reading.queues.facts import can_set_operator_policies
from brokers.rabbitmq.management.structs import Policy
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import (
    describe_missing_role,
    get_broker_or_404,
    require_global_admin,
    require_vhost_access,
)
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.common.failures import convert_broker_errors
from dashboard.common.queues.definition import humanize_setting_value
from dashboard.common.queues.visible_queue import VisibleQueue, find_queue
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.messages.actions.limit_policy import (
    SET_POLICY,
    apply_limit_policy,
    describe_missing_access,
    get_operation,
    preview_limit_policy,
)
from dashboard.messages.queries.limit_commands import build_limit_commands
from dashboard.messages.queries.selected import is_archive_requested, read_param
from dashboard.messages.views.scans import get_queue_or_404
from dashboard.operations.actions.operations import preview_operation
from dashboard.operations.views.operations import flash_operation_result


@require_safe
def limit_policy_notice(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Offer the policy, or report that it needs an update. Pages load this later, because it queries the broker."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost = read_param(request.GET, "vhost")
    require_vhost_access(rights, broker, vhost)
    queue = find_queue(rights, broker_id, vhost, read_param(request.GET, "name"), clock.now_ms())
    if queue is None or queue.stale or queue.detail.type != "quorum":
        return HttpResponse()
    can_save = can_run_operation(rights, SET_POLICY, broker_id, vhost)
    context = _build_context(request, broker, queue)
    # The dialog that follows the queue has the same offer.
    status = get_auto_scan_status(broker, vhost, queue.name)
    is_offered = rights.is_global_admin and (status.needs_policy or status.state == "disabled")
    context["shows_offer"] = can_save and not is_offered and not is_archive_requested(request.GET)
    return render(request, "messages/limit_policy_notice.html", context)


@require_safe
@require_global_admin
def limit_commands_notice(request: HttpRequest, broker_id: int) -> HttpResponse:
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    if (commands := build_limit_commands(broker)) is None:
        return HttpResponse(status=HTTPStatus.NO_CONTENT)
    context: dict[str, Any] = {
        "broker": broker,
        "commands": commands,
        "missing_access": CANNOT_APPLY,
        "overview_url": reverse("pages:broker", args=[broker_id]),
    }
    try:
        with convert_broker_errors(rights, broker):
            context["can_apply"] = bool(commands) and can_set_operator_policies(broker)
    except ActionRefusedError as error:
        context["missing_access"] = str(error)
    return render(request, "messages/limit_commands.html", context, status=HTMX_STOP_POLLING)


@require_http_methods(["GET", "POST"])
def limit_policy_dialog(request: HttpRequest, broker_id: int) -> HttpResponse:
    queue, broker = get_queue_or_404(request, broker_id)
    actor = get_request_actor(request)
    back_url = (
        sanitize_local_path(request.GET.get("next", ""))
        or get_dialog_parent_url(request)
        or build_dead_letters_url(broker_id, queue.vhost, queue.name)
    )
    refusal = ""
    if request.method == "POST":
        try:
            result = apply_limit_policy(actor, broker, queue.vhost, queue.name, parse_posted_confirmation(request))
        except ConfirmationRequiredError as error:
            return render_confirmation_page(request, error, back_url)
        except ActionRefusedError as error:
            refusal = str(error)
        else:
            flash_operation_result(request, broker, result)
            return redirect(back_url)
    context: dict[str, Any] = {"back_url": back_url, "error": refusal} | _build_context(request, broker, queue)
    if not can_run_operation(actor.rights, SET_POLICY, broker_id, queue.vhost):
        context["missing"] = describe_missing_role(actor.rights, Role.ADMINISTRATOR, broker)
    elif (plan := context.get("plan")) and plan.can_apply and plan.state is LimitPolicyState.OUTDATED:
        try:
            context["preview"] = preview_operation(actor, broker, get_operation(plan), plan.values, patient=False)
        except ActionRefusedError as error:
            context["error"] = str(error)
    status = HTTPStatus.UNPROCESSABLE_ENTITY if refusal else HTTPStatus.OK
    return render(request, "messages/limit_policy.html", context, status=status)


def _build_context(request: HttpRequest, broker: Broker, queue: VisibleQueue) -> dict[str, Any]:
    context: dict[str, Any] = {"broker": broker, "queue": queue}
    try:
        plan = preview_limit_policy(get_request_actor(request), broker, queue.vhost, queue.name)
    except ActionRefusedError as error:
        return context | {"error": str(error)}
    if plan.own_policy:
        context["own_policy_url"] = _build_policy_form_url(broker, plan.own_policy)
    return context | {
        "plan": plan,
        "settings": _compare_settings(plan),
        "missing_access": describe_missing_access(plan),
    }


def _build_policy_form_url(broker: Broker, policy: Policy) -> str:
    """Hosted brokers have no rabbitmqctl."""
    names = ("vhost", "name", "pattern", "apply_to", "priority")
    settings = {"key": list(policy.keys), "value": [json.dumps(value) for value in policy.keys.values()]}
    return reverse(
        "pages:policy_edit", args=[broker.pk], query={name: getattr(policy, name) for name in names} | settings
    )


def _compare_settings(plan: LimitPolicyPlan) -> list[tuple[str, object, object]]:
    old = plan.copy.keys if plan.copy and not plan.is_operator_policy else {}
    new = plan.policy.keys if plan.policy else {}
    return [(key, _format_setting(old, key), _format_setting(new, key)) for key in sorted({*old, *new})]


def _format_setting(settings: dict[str, Any], key: str) -> str:
    value = settings.get(key, "not set")
    note = humanize_setting_value(key, value) if key in settings else ""
    return f"{value} ({note})" if note else str(value)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/limit-policy", limit_policy_dialog, name="limit_policy"),
    path("brokers/<id:broker_id>/dead-letters/limit-policy/notice", limit_policy_notice, name="limit_policy_notice"),
    path("brokers/<id:broker_id>/dead-letters/limit-policy/commands", limit_commands_notice, name="limit_commands"),
]
