"""The dialogs that close the connections of a revoked user."""

from collections.abc import Callable, Sequence
from functools import partial

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.access.plans.connections import AffectedConnection
from brokers.registry.models import Broker
from dashboard.access.actions import connections as closing
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role, get_broker_or_404, get_plan_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.core.in_place import get_dialog_parent_url


@require_http_methods(["GET", "POST"])
def close_plan_connections(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.OPERATOR)
    fetch = partial(
        closing.fetch_connections_left_by_plan, get_request_actor(request), get_plan_or_404(broker, plan_id)
    )
    back = reverse("pages:access_plan", args=[broker_id, plan_id])
    return _confirm_and_close(request, broker, fetch, f"plan {plan_id}", back)


@require_http_methods(["GET", "POST"])
def close_revoked_connections(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Close the connections of `user` to `vhost` that the user's permissions would refuse."""
    broker = get_broker_or_404(get_request_rights(request), broker_id)
    user, vhost = request.GET.get("user", ""), request.GET.get("vhost", "")
    fetch = partial(closing.fetch_revoked_connections, get_request_actor(request), broker, user, vhost)
    back = reverse("pages:access_findings", args=[broker_id])
    return _confirm_and_close(request, broker, fetch, f"the access of {user} was revoked", back)


def _confirm_and_close(
    request: HttpRequest, broker: Broker, fetch: Callable[[], Sequence[AffectedConnection]], cause: str, back: str
) -> HttpResponse:
    try:
        if connections := fetch():
            consent = parse_posted_confirmation(request)
            check = closing.close_remaining_connections(get_request_actor(request), broker, connections, cause, consent)
            (messages.warning if check.still_open else messages.success)(request, check.summary)
        else:
            messages.success(request, "No connection with revoked access is open.")
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back)
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    return redirect(get_dialog_parent_url(request) or back)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/close", close_revoked_connections, name="access_close"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/close", close_plan_connections, name="access_plan_close"),
]
