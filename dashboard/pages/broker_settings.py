"""The pages under /settings/brokers: add, edit, test, pause and remove brokers.

Adding and removing is for administrators of all brokers, the rest for administrators of that broker.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.debug import sensitive_post_parameters
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.collect.state import state_of
from brokers.registry import services
from brokers.registry.credentials import SECRETS
from brokers.registry.models import Broker
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import RefusedError, broker_for, broker_or_404, require
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import brokers as acting
from dashboard.acting.connection import FirstAnswer, result_of
from dashboard.cells import Cell
from dashboard.confirmations.allowance import MoreThanConfirmedError
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.forms.broker import BrokerForm
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.responses import go_to
from dashboard.queries.collector.page import STATES

_any_method = require_http_methods(["GET", "POST"])
_secret = sensitive_post_parameters(*SECRETS)


@dataclass(frozen=True, slots=True)
class BrokerRow:
    """One broker of the list."""

    broker: Broker
    state: Cell
    reason: str


@never_cache
@require_safe
def broker_list(request: HttpRequest) -> HttpResponse:
    """List the brokers that the person administers."""
    rights = rights_for(request)
    now_ms = leases.now_ms()
    listed = []
    for broker in Broker.objects.select_related("poll_state").order_by("name"):
        if rights.may(Role.ADMINISTRATOR, broker.id):
            state = state_of(broker, now_ms)
            word, icon = STATES[state.condition]
            listed.append(BrokerRow(broker, Cell(text=word, state=icon), f"{state.reason} {state.remedy}".strip()))
    if not listed and not rights.administers_all:
        raise RefusedError("This page requires the administrator role on at least one broker.")
    return render(request, "pages/broker_settings.html", {"listed": listed, "may_add": rights.administers_all})


@never_cache
@_secret
@_any_method
def broker_add(request: HttpRequest) -> HttpResponse:
    """Add a broker."""
    require(rights_for(request), Role.ADMINISTRATOR)
    form = BrokerForm(request.POST if request.method == "POST" else None)
    if not form.is_valid():
        return _form(request, form)
    answer = FirstAnswer({})
    if "anyway" not in request.POST:
        answer = acting.first_answer(by_request(request), form.entered)
        if answer.errors:
            form.add_problems(answer.errors)
            return _form(request, form, refused=True)
    try:
        broker = acting.add(by_request(request), form.entered)
    except services.InvalidBrokerError as error:
        form.add_problems(error.errors)
        return _form(request, form)
    if answer.silence:
        messages.warning(request, f"{broker.name} was added, but is not responding yet. {answer.silence}")
    else:
        messages.success(request, f"{broker.name} was added. Metrics will appear in a few seconds.")
    return go_to(request, reverse("pages:broker", args=[broker.pk]))


@never_cache
@_secret
@_any_method
def broker_edit(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Edit a broker; secrets that are left blank stay as they are, as long as they go nowhere new."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    stored, lost = acting.stored(broker)
    form = BrokerForm(request.POST if request.method == "POST" else None, stored, broker.pk)
    if not form.is_valid():
        return _form(request, form, broker, problem=lost)
    try:
        edited = acting.edit(by_request(request), broker, form.entered, stored)
    except services.InvalidBrokerError as error:
        form.add_problems(error.errors)
        return _form(request, form, broker)
    messages.success(request, f"{edited.name} was saved.")
    return go_to(request, reverse("pages:brokers"))


@never_cache
@_secret
@require_POST
def broker_test(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Test the connection with what is entered, step by step, and change nothing."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR) if broker_id is not None else None
    if broker is None:
        require(rights_for(request), Role.ADMINISTRATOR)
    stored = acting.stored(broker)[0] if broker else None
    form = BrokerForm(request.POST, stored, broker_id)
    # A name is not needed to connect.
    form.errors.pop("name", None)
    steps = [] if form.errors else acting.test(by_request(request), broker, form.entered, stored)
    errors = [message for field_errors in form.errors.values() for message in field_errors]
    context: dict[str, Any] = {"steps": steps, "errors": errors, "tested": True, "result": result_of(steps)}
    if getattr(request, "htmx", False):
        return render(request, "pages/broker_settings_steps.html", context)
    return _form(request, form, broker, **context)


@require_POST
def broker_pause(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Stop asking a broker, or go on."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    pausing = request.POST.get("do") != "resume"
    (acting.pause if pausing else acting.resume)(by_request(request), broker)
    messages.success(request, f"{'Paused' if pausing else 'Resumed'} polling for {broker.name}.")
    return redirect("pages:brokers")


@never_cache
@_any_method
def broker_remove(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Ask for a confirmation, then remove a broker with its history and its archived messages."""
    broker = broker_or_404(rights_for(request), broker_id)
    actor, consent, back = by_request(request), consent_of(request), reverse("pages:brokers")
    if not consent.token:
        return confirmation_page(request, acting.preview_removal(actor, broker), back)
    try:
        acting.remove(actor, broker, consent)
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, back)
    except MoreThanConfirmedError as error:
        return confirmation_page(
            request, ConfirmationRequiredError(acting.preview_removal(actor, broker), str(error)), back
        )
    messages.success(request, f"{broker.name} was removed from Warren. Nothing changed on the broker.")
    return redirect(back)


def _form(request: HttpRequest, form: BrokerForm, broker: Broker | None = None, **more: Any) -> HttpResponse:
    administers_all = rights_for(request).administers_all
    if not administers_all:
        form.lock_urls()
    context = {"form": form, "broker": broker, "administers_all": administers_all, **more}
    # A script that takes over what is wrong has been answered; browsers log every other status as an error.
    status = 422 if form.errors and not getattr(request, "htmx", False) else 200
    return render(request, "pages/broker_settings_form.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("settings/brokers", broker_list, name="brokers"),
    path("settings/brokers/add", broker_add, name="broker_add"),
    path("settings/brokers/test", broker_test, name="broker_test_new"),
    path("settings/brokers/<id:broker_id>", broker_edit, name="broker_edit"),
    path("settings/brokers/<id:broker_id>/test", broker_test, name="broker_test"),
    path("settings/brokers/<id:broker_id>/pause", broker_pause, name="broker_pause"),
    path("settings/brokers/<id:broker_id>/remove", broker_remove, name="broker_remove"),
]
