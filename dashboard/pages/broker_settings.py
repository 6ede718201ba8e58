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
from brokers.registry.settings import BrokerInput
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import RefusedError, broker_for, broker_or_404, require
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import broker_form as form
from dashboard.acting import brokers as acting
from dashboard.acting.connection import FirstAnswer, StepReport, result_of
from dashboard.cells import Cell
from dashboard.confirmations.allowance import MoreThanConfirmedError
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.responses import go_to
from dashboard.queries.collector.page import STATES

_any_method = require_http_methods(["GET", "POST"])
# Parts of the form that are folded until something in them is set.
_FOLDED = {
    "messages": ("acting_username", "acting_password", "amqp_urls"),
    "tls": ("verify_tls", "ca_pem", "client_cert_pem", "client_key_pem"),
    "polling": (
        "cadence_s",
        "budget_percent",
        "budget_kb_s",
        "prometheus_urls",
        "prometheus_username",
        "prometheus_password",
        "prometheus_ca_pem",
    ),
}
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
        raise RefusedError("This needs the role administrator on a broker. An administrator can grant it.")
    return render(request, "pages/broker_settings.html", {"listed": listed, "may_add": rights.administers_all})


@never_cache
@_secret
@_any_method
def broker_add(request: HttpRequest) -> HttpResponse:
    """Add a broker."""
    require(rights_for(request), Role.ADMINISTRATOR)
    if request.method != "POST":
        return _form(request)
    entered = form.read(request.POST)
    errors = form.problems(entered)
    if errors:
        return _form(request, errors=errors)
    answer = FirstAnswer({})
    if "anyway" not in request.POST:
        answer = acting.first_answer(by_request(request), entered)
        if answer.errors:
            return _form(request, errors=answer.errors, refused=True)
    try:
        broker = acting.add(by_request(request), entered)
    except services.InvalidBrokerError as error:
        return _form(request, errors=error.errors)
    if answer.silence:
        messages.warning(request, f"{broker.name} was added, but does not answer yet. {answer.silence}")
    else:
        messages.success(request, f"{broker.name} was added. Its first figures arrive within seconds.")
    return go_to(request, reverse("pages:broker", args=[broker.pk]))


@never_cache
@_secret
@_any_method
def broker_edit(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Edit a broker; secrets that are left blank stay as they are, as long as they go nowhere new."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    stored, lost = acting.stored(broker)
    if request.method != "POST":
        return _form(request, broker, stored, problem=lost)
    entered = form.read(request.POST, stored)
    errors = form.problems(entered, stored, broker.pk)
    if errors:
        return _form(request, broker, stored, errors=errors, problem=lost)
    try:
        edited = acting.edit(by_request(request), broker, entered, stored)
    except services.InvalidBrokerError as error:
        return _form(request, broker, stored, errors=error.errors)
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
    entered = form.read(request.POST, stored or form.BLANK)
    errors = form.problems(entered, stored, broker.pk if broker else None)
    # A name is not needed to connect.
    errors.pop("name", None)
    steps: list[StepReport] = []
    if not errors:
        steps = acting.test(by_request(request), broker, entered, stored)
    context: dict[str, Any] = {"steps": steps, "errors": errors, "tested": True, "result": result_of(steps)}
    if getattr(request, "htmx", False):
        return render(request, "pages/broker_settings_steps.html", context)
    return _form(request, broker, stored, **context)


@require_POST
def broker_pause(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Stop asking a broker, or go on."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    pausing = request.POST.get("do") != "resume"
    (acting.pause if pausing else acting.resume)(by_request(request), broker)
    messages.success(request, f"Polling of {broker.name} is {'paused' if pausing else 'resumed'}.")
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


def _form(
    request: HttpRequest,
    broker: Broker | None = None,
    stored: BrokerInput | None = None,
    *,
    errors: dict[str, str] | None = None,
    **more: Any,
) -> HttpResponse:
    """Answer with the form: as it was posted, else as the broker is stored."""
    current = stored or form.BLANK
    entered = form.posted_texts(request.POST) if request.method == "POST" else form.initial_texts(current)
    usual = form.initial_texts(form.BLANK)
    wrong = errors or {}
    administers_all = rights_for(request).administers_all
    context = {
        "entered": entered,
        "broker": broker,
        "errors": wrong,
        "opened": {
            part
            for part, names in _FOLDED.items()
            if any(name in wrong or entered.get(name, "") != usual.get(name, "") for name in names)
        },
        "kept": {name: bool(getattr(current, name)) for name in SECRETS},
        "administers_all": administers_all,
        # What stands in fields for addresses.
        "fixed": "" if administers_all else "Only administrators of all brokers can change it.",
        **more,
    }
    # A script that takes over what is wrong has been answered; browsers log every other status as an error.
    status = 422 if errors and not getattr(request, "htmx", False) else 200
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
