"""The pages that run and undo operations on a broker."""

from collections.abc import Iterable, Mapping
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import url_has_allowed_host_and_scheme
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.operation import Field, InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import (
    create_confirmation_prompt,
    parse_posted_confirmation,
    render_confirmation_page,
)
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.operations.actions import operations as acting
from dashboard.operations.actions import undo as undoing
from dashboard.operations.actions.outcome_checks import OutcomePendingError
from dashboard.operations.forms.operation import OperationForm
from dashboard.operations.queries.effects import describe_whether_undo_is_possible
from dashboard.operations.queries.navigation import get_operation_target_url, get_success_url, list_allowed_vhosts
from dashboard.operations.queries.suggestions import suggest_form_field_values
from dashboard.operations.views.form_state import FormState

# These kinds are edited on the Access pages, which show a preview first.
_UNDER_ACCESS = frozenset({"user", "permission", "topic_permission"})


@require_http_methods(["GET", "POST"])
def operation_form_page(request: HttpRequest, broker_id: int, name: str) -> HttpResponse:
    """Show an operation's form, and run the operation on POST.

    The form is prefilled from the query string and from the object's current settings on the broker.
    """
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    operation = OPERATIONS.get(name)
    if operation is None:
        raise Http404("There is no such operation.")
    params = (request.POST or request.GET).dict()
    vhost, back = params.get("vhost", ""), sanitize_local_path(params.get("back", "")) or get_dialog_parent_url(request)
    if vhost:
        require_vhost_access(rights, broker, vhost)
    state = FormState(get_request_actor(request), broker, operation, params)
    cancel_url = back or get_operation_target_url(broker.pk, operation, params)
    if request.method == "GET":
        state.fill_missing_values(
            from_broker=can_run_operation(rights, operation, broker_id, vhost, params.get("name"))
        )
        return _render_operation_form(request, state, back, cancel_url)
    try:
        flash_operation_result(request, broker, state.submit(parse_posted_confirmation(request)))
    except ConfirmationRequiredError as error:
        if state.is_delete_confirmation:
            return _render_operation_form(request, state, back, cancel_url, error)
        return render_confirmation_page(request, error, cancel_url)
    except OutcomePendingError as error:
        messages.warning(request, str(error))
        return redirect(cancel_url)
    except (InvalidValuesError, ActionRefusedError) as error:
        state.add_error(error)
        return _render_operation_form(request, state, back, cancel_url)
    return redirect(get_success_url(broker.pk, operation, params, back))


def _render_operation_form(
    request: HttpRequest,
    state: FormState,
    back: str,
    cancel_url: str,
    rejected: ConfirmationRequiredError | None = None,
) -> HttpResponse:
    rights, broker, operation, vhost = state.actor.rights, state.broker, state.operation, state.texts.get("vhost", "")
    allowed = can_run_operation(rights, operation, broker.pk, vhost, state.texts.get("name"))
    asked = rejected or (state.preview_deletion() if allowed and state.is_delete_confirmation else None)
    vhosts = list_allowed_vhosts(rights, broker.pk, operation)
    [facts] = list_broker_states(rights, clock.now_ms(), [broker.pk])
    fixed = {field.name: field for field in state.list_read_only_fields(request.GET)}
    form = OperationForm.build_for_display(
        operation.fields,
        state.texts,
        state.errors,
        fixed=fixed,
        # A new vhost's name can't be chosen from a list.
        choices={"vhost": [] if operation.name == "vhost.set" else vhosts, "node": [one.name for one in facts.nodes]},
        suggestions=suggest_form_field_values(broker.pk, operation, state.texts, skip=fixed) if allowed else {},
    )
    context = {
        "broker": broker,
        "vhost": vhost if "vhost" in fixed else "",
        "facts": _list_read_only_fields(operation, fixed.values(), state.texts),
        "operation": operation,
        "state": state,
        "form": form,
        "problems": [*filter(None, [state.problem]), *form.non_field_errors()],
        "prompt": asked and create_confirmation_prompt(request, asked),
        "undo": describe_whether_undo_is_possible(operation)
        if operation.is_delete or operation.lasting or operation.destroys
        else "",
        "may": allowed or bool(vhosts and not vhost),
        "back": back,
        "cancel_url": cancel_url,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/form.html", context, status=status)


def _list_read_only_fields(
    operation: Operation, fixed: Iterable[Field], texts: Mapping[str, str]
) -> list[tuple[str, str]]:
    """Return (label, value) pairs for the dialog's read-only fields. The vhost is shown separately and left out."""
    labels = {
        "Name": operation.kind.replace("_", " ").capitalize(),
        "Destination": f"To {texts.get('destination_type') or 'queue'}",
    }
    return [
        (labels.get(field.label, field.label), texts[field.name])
        for field in fixed
        if field.name not in {"vhost", "destination_type"} and texts.get(field.name, "") not in {"", "{}"}
    ]


@require_safe
def operation_list_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the operations that create or change objects. Deletions are on the page of the object to delete."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    [facts] = list_broker_states(rights, clock.now_ms(), [broker.pk])
    offered = [
        operation
        for operation in OPERATIONS.values()
        if not operation.is_delete
        and operation.kind not in _UNDER_ACCESS
        and operation.is_supported_by(facts.version)
        and list_allowed_vhosts(rights, broker.pk, operation)
    ]
    return render(request, "operations/index.html", {"broker": broker, "offered": offered})


@require_http_methods(["GET", "POST"])
def undo_operation(request: HttpRequest, broker_id: int, entry_id: int) -> HttpResponse:
    """Show what undoing an audited action would do, and undo it on POST. A destructive undo needs confirmation."""
    broker, actor = get_broker_or_404(get_request_rights(request), broker_id), get_request_actor(request)
    back = (
        sanitize_local_path(request.POST.get("back", ""))
        or get_dialog_parent_url(request)
        or _get_referring_path(request)
        or reverse("pages:broker", args=[broker_id])
    )
    try:
        if request.method == "GET":
            return render_confirmation_page(
                request, undoing.preview_undo(actor, broker, entry_id), back, {"back": back}
            )
        done = undoing.undo_audit_entry(actor, broker, entry_id, parse_posted_confirmation(request))
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back, {"back": back})
    except ActionRefusedError as error:
        messages.warning(request, str(error))
        return redirect(back)
    if isinstance(done, Job):
        return redirect(build_job_url(done, back))
    flash_operation_result(request, broker, done)
    entry = AuditEntry.objects.get(pk=entry_id)
    if entry.action in {"queue.declare", "exchange.declare"}:
        deletion = OPERATIONS[OPERATIONS[entry.action].undo]
        back = get_success_url(broker.pk, deletion, {"vhost": entry.vhost, "name": entry.subject}, back)
    return redirect(back)


def _get_referring_path(request: HttpRequest) -> str:
    referer = request.headers.get("Referer", "")
    if not url_has_allowed_host_and_scheme(referer, {request.get_host()}, require_https=request.is_secure()):
        return ""
    parts = urlsplit(referer)
    return f"{parts.path}?{parts.query}"


def build_job_url(job: Job, back: str) -> str:
    """Return the URL of a job's progress page. `back` is the URL that the page's Back link leads to."""
    return f"{reverse('pages:operation_job', args=[job.broker_id, job.pk])}?{urlencode({'back': back})}"


def flash_operation_result(request: HttpRequest, broker: Broker, done: acting.OperationResult | None) -> None:
    """Show the operation's result on the next page, with an Undo button if it can be undone."""
    if done is None:
        messages.success(request, "Nothing was changed.")
    else:
        messages.success(request, done.detail, extra_tags=build_undo_url(broker, done))
        for warning in done.warnings:
            messages.warning(request, warning)


def build_undo_url(broker: Broker, done: acting.OperationResult) -> str:
    """Return the URL that undoes an operation, or "" if it can't be undone."""
    return reverse("pages:operation_undo", args=[broker.pk, done.entry_id]) if done.undoable else ""


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/operations", operation_list_page, name="operations"),
    path("brokers/<id:broker_id>/operations/<id:entry_id>/undo", undo_operation, name="operation_undo"),
    path("brokers/<id:broker_id>/operations/<str:name>", operation_form_page, name="operation"),
]
