"""The Usage tab of the Access page, which shows and configures how permission usage is collected."""

from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.queue_limits import EXPIRES_MS, MAX_LENGTH
from dashboard.access.actions import usage
from dashboard.access.forms.usage import ListenerForm
from dashboard.access.queries.usage import list_recent_access_failures, load_usage_status
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.rights import Role, get_request_rights


@require_safe
def permission_usage_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show how usage is collected, gaps in the data, and recent failures. Works even if the broker is down."""
    rights = get_request_rights(request)
    broker = get_broker_and_require_role(rights, broker_id, Role.OPERATOR)
    context = {
        "broker": broker,
        "status": load_usage_status(broker),
        "refusals": list_recent_access_failures(broker, UsageOperation.REFUSED, request.GET.get("vhost", "")),
        "failed_sign_ins": list_recent_access_failures(broker, UsageOperation.FAILED_SIGN_IN),
        "may_edit": rights.has_role(Role.ADMINISTRATOR, broker_id),
    }
    return render(request, "access/usage/page.html", context)


@require_http_methods(["GET", "POST"])
def enable_event_listener(request: HttpRequest, broker_id: int) -> HttpResponse:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    form = ListenerForm(
        request.POST if request.method == "POST" else None, initial={"vhost": load_usage_status(broker).vhost}
    )
    error = ""
    if form.is_valid():
        try:
            usage.enable_event_listener(get_request_actor(request), broker, form.cleaned_data["vhost"])
        except ActionRefusedError as refusal:
            error = str(refusal)
        else:
            messages.success(request, "Event listener enabled.")
            return redirect("pages:access_usage", broker_id)
    context = {"broker": broker, "form": form, "error": error, "length": MAX_LENGTH, "minutes": EXPIRES_MS // 60_000}
    status = HTTPStatus.UNPROCESSABLE_ENTITY if error or form.errors else HTTPStatus.OK
    return render(request, "access/usage/enable.html", context, status=status)


@require_http_methods(["GET", "POST"])
def disable_event_listener(request: HttpRequest, broker_id: int) -> HttpResponse:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    if request.method == "GET":
        return render(request, "access/usage/disable.html", {"broker": broker})
    usage.disable_event_listener(get_request_actor(request), broker)
    messages.success(request, "Event listener disabled.")
    return redirect("pages:access_usage", broker_id)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/usage", permission_usage_page, name="access_usage"),
    path("brokers/<id:broker_id>/access/usage/enable", enable_event_listener, name="access_usage_enable"),
    path("brokers/<id:broker_id>/access/usage/disable", disable_event_listener, name="access_usage_disable"),
]
