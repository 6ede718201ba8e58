"""The pages under /settings/brokers, which list, add, edit, test, pause and remove brokers.

Adding or removing a broker requires the administrator role on all brokers. Other changes require it only on that
broker.
"""

from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.messages.followed.models import AutoScanRule
from brokers.registry import services
from brokers.registry.credentials import SECRETS
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role, get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.cluster.actions import brokers as acting
from dashboard.cluster.actions.connection_test import SignInResult, summarize_connection_test
from dashboard.cluster.forms.broker import BrokerForm
from dashboard.cluster.queries.own_objects import fetch_own_objects
from dashboard.cluster.queries.status_page import build_status_page
from dashboard.common.confirmations.allowance import MoreThanConfirmedError
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.core.responses import redirect_with_full_page_load
from dashboard.messages.actions.auto_scans import save_rule

_any_method = require_http_methods(["GET", "POST"])
_secret = sensitive_post_parameters(*SECRETS)


@require_safe
def broker_list(request: HttpRequest) -> HttpResponse:
    """Show Warren's status, and the brokers that the user can see in full. Only administrators see their settings."""
    rights = get_request_rights(request)
    page = build_status_page(rights, clock.now_ms())
    rows = page.collector.brokers
    administered = Broker.objects.in_bulk([row.id for row in rows if rights.has_role(Role.ADMINISTRATOR, row.id)])
    context = {
        "page": page,
        "collector": page.collector,
        "live": page.cells,
        "listed": [(row, administered.get(row.id)) for row in rows],
        "may_edit": bool(administered),
        "may_add": rights.is_global_admin,
        "rights": rights,
    }
    return render(request, "cluster/broker_settings.html", context)


@_secret
@_any_method
def add_broker(request: HttpRequest) -> HttpResponse:
    require_role(get_request_rights(request), Role.ADMINISTRATOR)
    form = BrokerForm(request.POST if request.method == "POST" else None)
    if not form.is_valid():
        return _render_broker_form(request, form)
    answer = SignInResult({})
    if "anyway" not in request.POST:
        answer = acting.check_broker_credentials(get_request_actor(request), form.entered)
        if answer.errors:
            form.add_errors(answer.errors)
            return _render_broker_form(request, form, refused=True)
    try:
        broker = acting.add_broker(get_request_actor(request), form.entered)
    except services.InvalidBrokerError as error:
        form.add_errors(error.errors)
        return _render_broker_form(request, form)
    if form.cleaned_data["follow_dead_letters"]:
        save_rule(get_request_actor(request), AutoScanRule(broker=broker))
    if answer.silence:
        messages.warning(request, f"{broker.name} was added, but is not responding yet. {answer.silence}")
    else:
        messages.success(request, f"{broker.name} was added. Metrics will appear in a few seconds.")
    query = {"added": 1} if form.cleaned_data["follow_dead_letters"] else None
    return redirect_with_full_page_load(request, reverse("pages:broker", args=[broker.pk], query=query))


@_secret
@_any_method
def edit_broker(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Edit a broker's settings. A blank secret keeps its stored value, unless the URL that it is sent to changed."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    stored, lost = acting.load_settings(broker)
    form = BrokerForm(request.POST if request.method == "POST" else None, stored, broker.pk)
    if not form.is_valid():
        return _render_broker_form(request, form, broker, problem=lost)
    try:
        edited = acting.edit_broker(get_request_actor(request), broker, form.entered, stored)
    except services.InvalidBrokerError as error:
        form.add_errors(error.errors)
        return _render_broker_form(request, form, broker)
    messages.success(request, f"{edited.name} was saved.")
    return redirect_with_full_page_load(request, reverse("pages:brokers"))


@_secret
@require_POST
def check_broker_connection(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Test the connection step by step with the entered settings, without saving them."""
    broker = None
    if broker_id is None:
        require_role(get_request_rights(request), Role.ADMINISTRATOR)
    else:
        broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    stored = acting.load_settings(broker)[0] if broker else None
    form = BrokerForm(request.POST, stored, broker_id)
    # A name is not needed to connect.
    form.errors.pop("name", None)
    steps = [] if form.errors else acting.check_connection(get_request_actor(request), broker, form.entered, stored)
    errors = [message for field_errors in form.errors.values() for message in field_errors]
    context: dict[str, Any] = {
        "steps": steps,
        "errors": errors,
        "tested": True,
        "result": summarize_connection_test(steps),
    }
    if getattr(request, "htmx", False):
        return render(request, "cluster/broker_settings_steps.html", context)
    return _render_broker_form(request, form, broker, **context)


@require_POST
def toggle_broker_polling(request: HttpRequest, broker_id: int) -> HttpResponse:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    pausing = request.POST.get("do") != "resume"
    (acting.pause_broker if pausing else acting.resume_broker)(get_request_actor(request), broker)
    messages.success(request, f"{'Paused' if pausing else 'Resumed'} polling for {broker.name}.")
    return redirect("pages:brokers")


@require_safe
def list_own_objects(request: HttpRequest, broker_id: int) -> HttpResponse:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    return render(request, "cluster/own_objects.html", {"broker": broker, "listed": fetch_own_objects(broker)})


@_any_method
def remove_broker(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Ask for a confirmation, then remove a broker with its history and its archived messages."""
    broker = get_broker_or_404(get_request_rights(request), broker_id)
    actor, consent, back = get_request_actor(request), parse_posted_confirmation(request), reverse("pages:brokers")
    if not consent.token:
        return render_confirmation_page(request, acting.preview_removal(actor, broker), back)
    try:
        acting.remove_broker(actor, broker, consent)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back)
    except MoreThanConfirmedError as error:
        return render_confirmation_page(
            request, ConfirmationRequiredError(acting.preview_removal(actor, broker), str(error)), back
        )
    messages.success(request, f"{broker.name} was removed from Warren. Nothing changed on the broker.")
    return redirect(back)


def _render_broker_form(
    request: HttpRequest, form: BrokerForm, broker: Broker | None = None, **more: Any
) -> HttpResponse:
    is_global_admin = get_request_rights(request).is_global_admin
    if not is_global_admin:
        form.make_url_fields_read_only()
    context = {"form": form, "broker": broker, "is_global_admin": is_global_admin, **more}
    # htmx requests get 200 even with form errors, because browsers log any error status to the console.
    status = 422 if form.errors and not getattr(request, "htmx", False) else 200
    return render(request, "cluster/broker_settings_form.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("settings/brokers", broker_list, name="brokers"),
    path("settings/brokers/add", add_broker, name="broker_add"),
    path("settings/brokers/test", check_broker_connection, name="broker_test_new"),
    path("settings/brokers/<id:broker_id>", edit_broker, name="broker_edit"),
    path("settings/brokers/<id:broker_id>/test", check_broker_connection, name="broker_test"),
    path("settings/brokers/<id:broker_id>/objects", list_own_objects, name="broker_objects"),
    path("settings/brokers/<id:broker_id>/pause", toggle_broker_polling, name="broker_pause"),
    path("settings/brokers/<id:broker_id>/remove", remove_broker, name="broker_remove"),
]
