"""Operations on a broker: a form for each entry of the table, and undo."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode, urlsplit

import msgspec
from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import url_has_allowed_host_and_scheme
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers import leases
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.documents import keys_without_field
from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.secrets import hide_secrets
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import rights_for
from dashboard.acting import operation_form as forms
from dashboard.acting import operations as acting
from dashboard.acting import undo as undoing
from dashboard.acting.outcome_checks import OutcomePendingError
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.pages.confirmation import Prompt, confirmation_page, consent_of, prompt_for
from dashboard.pages.responses import local_path
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.operations.effects import describe_undo
from dashboard.queries.operations.places import page_of, vhosts_of

# These have a preview there.
_UNDER_ACCESS = frozenset({"user", "permission", "topic_permission"})


@dataclass(slots=True)
class _Form:
    """The state of an operation's form. `initial` has the texts of the object that it edits, and is None for others."""

    actor: Actor
    broker: Broker
    operation: Operation
    texts: dict[str, str]
    initial: dict[str, str] | None = None
    other_keys: dict[str, Any] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    problem: str = ""
    prompt: Prompt | None = None
    # Its object could not be read, so the page has no form.
    is_unavailable: bool = False

    def names(self) -> dict[str, str] | None:
        """Return the values that name the object, or None if one is missing."""
        names = {named.name: self.texts.get(named.name, "") for named in self.operation.named}
        return names if all(names.values()) else None

    def read_stored(self) -> dict[str, str] | None:
        """Return the texts of the object as the broker has it, or None if there is none. Raises ActRefusedError."""
        names = self.names()
        if names is None or not self.operation.edits:
            return None
        record = acting.read_object(self.actor, self.broker, self.operation, names)
        self.other_keys = hide_secrets(keys_without_field(self.operation, record or {}))
        return None if record is None else forms.texts_of(self.operation, record)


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
    vhost, back = params.get("vhost", ""), local_path(params.get("back", ""))
    if vhost:
        check_vhost(rights, broker, vhost)
    form = _Form(by_request(request), broker, operation, params)
    cancel_url = back or page_of(broker.pk, operation, params, done=False)
    allowed = may(rights, operation, broker_id, vhost)
    try:
        if request.method == "POST" and _submit(request, form):
            return redirect(back or page_of(broker.pk, operation, params, done=True))
    except ConfirmationRequiredError as error:
        if not _confirms_in_place(form):
            return confirmation_page(request, error, cancel_url)
        form.prompt = prompt_for(request, error)
    except OutcomePendingError as error:
        messages.warning(request, str(error))
        return redirect(cancel_url)
    except InvalidValuesError as error:
        form.errors = error.errors
    except ActRefusedError as error:
        form.problem = str(error)
    if request.method == "GET":
        form.texts = {**{f.name: forms.default_text(f) for f in operation.fields}, **params}
    if allowed and form.prompt is None:
        _fill_from_broker(request, form, params)
    vhosts = vhosts_of(rights, broker.pk, operation)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    # The name of a new vhost is in no list.
    choices = {"vhost": [] if operation.name == "vhost.set" else vhosts, "node": [node.name for node in facts.nodes]}
    context = {
        "broker": broker,
        "operation": operation,
        "form": form,
        "prompt": form.prompt,
        "fields": forms.fields_shown(operation, form.texts, form.errors, choices, form.initial),
        "initial": "" if form.initial is None else json.dumps(form.initial),
        "other_keys": [(key, json.dumps(value, ensure_ascii=False)) for key, value in form.other_keys.items()],
        "undo": describe_undo(operation) if operation.deletes or operation.lasting or operation.destroys else "",
        "may": allowed or bool(vhosts and not vhost),
        "subject": params.get("name", "") if form.prompt else "",
        "back": back,
        "leave": cancel_url,
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/form.html", context, status=status)


def _submit(request: HttpRequest, form: _Form) -> bool:
    """Run a posted form's operation, and return True. Return False if the user must look at the form again."""
    operation, posted = form.operation, form.texts
    with suppress(msgspec.DecodeError):
        # Only the form of an existing object has this field.
        form.initial = msgspec.json.decode(posted.get("initial", ""), type=dict[str, str])
    stored = form.read_stored()
    if form.initial is not None and stored is not None:
        initial, form.initial = form.initial, stored
        untouched = [
            f for f in operation.fields if forms.is_same_text(f, posted.get(f.name, ""), initial.get(f.name, ""))
        ]
        form.texts = {**posted, **{f.name: stored[f.name] for f in untouched if f.name in stored}}
        values = forms.edited_values(operation, posted, initial, stored)
        if len(values) == len(operation.named):
            messages.info(request, "Nothing was changed.")
            return True
    elif form.initial is not None:
        form.initial, form.problem = None, "Someone has deleted this since you opened it. Save again to create it."
        return False
    elif stored is not None:
        entered = {
            f.name: posted[f.name]
            for f in operation.fields
            if posted.get(f.name, "") not in {"", forms.default_text(f)}
        }
        form.initial, form.texts = stored, {**stored, **entered}
        form.problem = (
            "This already exists. The form now shows its settings with your entries. Save again to change it."
        )
        return False
    else:
        values = forms.entered_values(operation, posted)
    tell_done(request, form.broker, acting.run(form.actor, form.broker, operation, values, consent_of(request)))
    return True


def _fill_from_broker(request: HttpRequest, form: _Form, params: dict[str, str]) -> None:
    """Add the stored settings to an edit form, or the preview to the form of a deletion."""
    try:
        if _confirms_in_place(form):
            values = forms.entered_values(form.operation, form.texts)
            form.prompt = prompt_for(request, acting.preview(form.actor, form.broker, form.operation, values))
        elif request.method == "GET" and (stored := form.read_stored()) is not None:
            form.initial, form.texts = stored, {**stored, **params}
    except InvalidValuesError as error:
        form.errors = error.errors
    except ActRefusedError as error:
        form.problem, form.is_unavailable = str(error), True


def _confirms_in_place(form: _Form) -> bool:
    """Return whether the form is a confirmation: it deletes an object, and has no field left that could name another."""
    fields = form.operation.fields
    return (
        form.operation.deletes
        and form.operation.kind != "binding"
        and all(form.texts.get(f.name) for f in fields if f.required)
    )


@never_cache
@require_safe
def operations_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List what can be added to a broker or set there. What deletes or closes a thing is on the page of that thing."""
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


@require_POST
def undo(request: HttpRequest, broker_id: int, entry_id: int) -> HttpResponse:
    """Undo an audit entry, after a confirmation if that destroys messages. Then return to the page that offered it."""
    broker = broker_or_404(rights_for(request), broker_id)
    back = (
        local_path(request.POST.get("back", ""))
        or _referring_path(request)
        or reverse("pages:broker", args=[broker_id])
    )
    try:
        done = undoing.undo(by_request(request), broker, entry_id, consent_of(request))
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, back, {"back": back})
    except ActRefusedError as error:
        messages.warning(request, str(error))
        return redirect(back)
    if isinstance(done, Job):
        return redirect(job_url(done, back))
    tell_done(request, broker, done)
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


def tell_done(request: HttpRequest, broker: Broker, done: acting.OperationResult) -> None:
    """Show the result on the next page, with a button that undoes it."""
    messages.success(request, done.sentence, extra_tags=undo_url(broker, done))


def undo_url(broker: Broker, done: acting.OperationResult) -> str:
    """Return the URL that undoes an operation, or "" if it can't be undone."""
    return reverse("pages:operation_undo", args=[broker.pk, done.entry_id]) if done.undoable else ""


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/operations", operations_page, name="operations"),
    path("brokers/<id:broker_id>/operations/<id:entry_id>/undo", undo, name="operation_undo"),
    path("brokers/<id:broker_id>/operations/<str:name>", operation_page, name="operation"),
]
