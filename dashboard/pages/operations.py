"""Operations on a broker: a form for each entry of the table, and undo."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import url_has_allowed_host_and_scheme
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_safe

from brokers import leases
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.operation import Field, InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import rights_for
from dashboard.acting import operations as acting
from dashboard.acting import undo as undoing
from dashboard.acting.outcome_checks import OutcomePendingError
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.forms.operation import OperationForm
from dashboard.in_place import page_behind
from dashboard.pages.confirmation import confirmation_page, consent_of, prompt_for
from dashboard.pages.operation_form_state import FormState
from dashboard.pages.responses import local_path
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.operations.effects import describe_undo
from dashboard.queries.operations.places import page_after, page_of, vhosts_of
from dashboard.queries.operations.suggestions import suggest_values

# These have a preview there.
_UNDER_ACCESS = frozenset({"user", "permission", "topic_permission"})


@never_cache
@require_http_methods(["GET", "POST"])
def operation_page(request: HttpRequest, broker_id: int, name: str) -> HttpResponse:
    """Show an operation's form, filled from the URL and the broker. Run the operation when the form is posted."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    operation = OPERATIONS.get(name)
    if operation is None:
        raise Http404("There is no such operation.")
    params = (request.POST or request.GET).dict()
    vhost, back = params.get("vhost", ""), local_path(params.get("back", "")) or page_behind(request)
    if vhost:
        check_vhost(rights, broker, vhost)
    state = FormState(by_request(request), broker, operation, params)
    cancel_url = back or page_of(broker.pk, operation, params)
    if request.method == "GET":
        state.fill(from_broker=may(rights, operation, broker_id, vhost))
        return _render(request, state, back, cancel_url)
    try:
        tell_done(request, broker, state.submit(consent_of(request)))
    except ConfirmationRequiredError as error:
        if state.is_confirmation:
            return _render(request, state, back, cancel_url, error)
        return confirmation_page(request, error, cancel_url)
    except OutcomePendingError as error:
        messages.warning(request, str(error))
        return redirect(cancel_url)
    except (InvalidValuesError, ActRefusedError) as error:
        state.reject(error)
        return _render(request, state, back, cancel_url)
    return redirect(page_after(broker.pk, operation, params, back))


def _render(
    request: HttpRequest,
    state: FormState,
    back: str,
    cancel_url: str,
    rejected: ConfirmationRequiredError | None = None,
) -> HttpResponse:
    rights, broker, operation, vhost = state.actor.rights, state.broker, state.operation, state.texts.get("vhost", "")
    allowed = may(rights, operation, broker.pk, vhost)
    asked = rejected or (state.preview() if allowed and state.is_confirmation else None)
    vhosts = vhosts_of(rights, broker.pk, operation)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    fixed = {field.name: field for field in state.fixed_fields(request.GET)}
    form = OperationForm.showing(
        operation.fields,
        state.texts,
        state.errors,
        fixed=fixed,
        # A new vhost's name is in no list.
        choices={"vhost": [] if operation.name == "vhost.set" else vhosts, "node": [one.name for one in facts.nodes]},
        suggestions=suggest_values(broker.pk, operation, state.texts, skip=fixed) if allowed else {},
    )
    context = {
        "broker": broker,
        "vhost": vhost if "vhost" in fixed else "",
        "facts": _facts(operation, fixed.values(), state.texts),
        "operation": operation,
        "state": state,
        "form": form,
        "problems": [*filter(None, [state.problem]), *form.non_field_errors()],
        "prompt": asked and prompt_for(request, asked),
        "undo": describe_undo(operation) if operation.deletes or operation.lasting or operation.destroys else "",
        "may": allowed or bool(vhosts and not vhost),
        "back": back,
        "cancel_url": cancel_url,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/form.html", context, status=status)


def _facts(operation: Operation, fixed: Iterable[Field], texts: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return the labels and values of the fields that the dialog shows read-only, below the broker and vhost."""
    labels = {
        "Name": operation.kind.replace("_", " ").capitalize(),
        "Destination": f"To {texts.get('destination_type') or 'queue'}",
    }
    return [
        (labels.get(field.label, field.label), texts[field.name])
        for field in fixed
        if field.name not in {"vhost", "destination_type"} and texts.get(field.name, "") not in {"", "{}"}
    ]


@never_cache
@require_safe
def operations_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the operations that create or set something. Those that delete an object are on that object's page."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    offered = [
        operation
        for operation in OPERATIONS.values()
        if not operation.deletes
        and operation.kind not in _UNDER_ACCESS
        and operation.is_in(facts.version)
        and vhosts_of(rights, broker.pk, operation)
    ]
    return render(request, "operations/index.html", {"broker": broker, "offered": offered})


@never_cache
@require_http_methods(["GET", "POST"])
def undo(request: HttpRequest, broker_id: int, entry_id: int) -> HttpResponse:
    """Preview the undo of an audit entry, or run it. A POST needs a confirmation only if it destroys something."""
    broker, actor = broker_or_404(rights_for(request), broker_id), by_request(request)
    back = (
        local_path(request.POST.get("back", ""))
        or page_behind(request)
        or _referring_path(request)
        or reverse("pages:broker", args=[broker_id])
    )
    try:
        if request.method == "GET":
            return confirmation_page(request, undoing.preview(actor, broker, entry_id), back, {"back": back})
        done = undoing.undo(actor, broker, entry_id, consent_of(request))
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, back, {"back": back})
    except ActRefusedError as error:
        messages.warning(request, str(error))
        return redirect(back)
    if isinstance(done, Job):
        return redirect(job_url(done, back))
    tell_done(request, broker, done)
    entry = AuditEntry.objects.get(pk=entry_id)
    if entry.action in {"queue.declare", "exchange.declare"}:
        deletion = OPERATIONS[OPERATIONS[entry.action].undo]
        back = page_after(broker.pk, deletion, {"vhost": entry.vhost, "name": entry.subject}, back)
    return redirect(back)


def _referring_path(request: HttpRequest) -> str:
    referer = request.headers.get("Referer", "")
    if not url_has_allowed_host_and_scheme(referer, {request.get_host()}, require_https=request.is_secure()):
        return ""
    parts = urlsplit(referer)
    return f"{parts.path}?{parts.query}"


def job_url(job: Job, back: str) -> str:
    """Return the page of a bulk or undo job, with a link to `back`."""
    return f"{reverse('pages:operation_job', args=[job.broker_id, job.pk])}?{urlencode({'back': back})}"


def tell_done(request: HttpRequest, broker: Broker, done: acting.OperationResult | None) -> None:
    """Show the result on the next page, with a button that undoes it."""
    if done is None:
        messages.success(request, "Nothing was changed.")
    else:
        messages.success(request, done.sentence, extra_tags=undo_url(broker, done))


def undo_url(broker: Broker, done: acting.OperationResult) -> str:
    """Return the URL that undoes an operation, or "" if it can't be undone."""
    return reverse("pages:operation_undo", args=[broker.pk, done.entry_id]) if done.undoable else ""


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/operations", operations_page, name="operations"),
    path("brokers/<id:broker_id>/operations/<id:entry_id>/undo", undo, name="operation_undo"),
    path("brokers/<id:broker_id>/operations/<str:name>", operation_page, name="operation"),
]
