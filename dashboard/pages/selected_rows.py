"""Operations on rows that were selected in a list: first what they do to how many, then the report."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST

from brokers import leases
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, no_such_broker
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights, rights_for
from dashboard.acting.batch_operations import Batch, Selection, run_selection
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.forms.operation import OperationForm
from dashboard.lists.listing import Listing
from dashboard.lists.registry import LISTS
from dashboard.pages.confirmation import consent_of, prompt_for
from dashboard.pages.operations import job_url, undo_url
from dashboard.queries.figures.facts import facts_of

# So many names are shown before they are acted on.
_NAMED = 12


def _view_of(listing: Listing[Any, Any, Any]) -> Any:
    """Return the view of operations on a list's rows."""

    @never_cache
    @require_POST
    def view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
        operation = OPERATIONS.get(request.POST.get("operation", ""))
        if operation is None or operation.name not in listing.operations:
            raise Http404("There is no such operation.")
        rights = rights_for(request)
        back = f"{listing.url(broker_id)}{listing.read(dict(request.GET.lists())).query()}"
        chosen = _selected(request, listing, operation, rights, broker_id)
        if not chosen.things:
            messages.warning(
                request, "Nothing was changed. Select at least one row that you have permission to change."
            )
            return redirect(back)
        fields = [field for field in operation.fields if field not in operation.named]
        texts = {field.name: request.POST.get(field.name, "") for field in fields}
        # A confirmation is for the rows that it showed, even if some of them are gone by now.
        keys = request.POST["rows"].split() if _is_confirmation(request) else chosen.keys
        batches = [
            Batch(broker_or_404(rights, pk), [{**thing, **texts} for thing in things])
            for (pk, _), things in chosen.things.items()
        ]
        title = f"{operation.verb} {listing.counted(len(keys))}"
        selection = Selection(operation, batches, keys, title, tuple(filter(None, [chosen.at_stake])))
        try:
            results = run_selection(by_request(request), selection, consent_of(request))
        except ConfirmationRequiredError as error:
            context = {
                "operation": operation,
                "prompt": prompt_for(request, error),
                "rows": " ".join(keys),
                "names": chosen.names[:_NAMED],
                "more": max(0, len(chosen.names) - _NAMED),
                "back": back,
                "form": OperationForm.showing(fields, texts, {}),
            }
            return render(request, "operations/chosen.html", context)
        except (ActRefusedError, InvalidValuesError) as error:
            messages.warning(request, f"{error} Nothing was changed.")
            return redirect(back)
        for broker, done in results:
            place = f"{broker.name}: " if len(results) > 1 else ""
            if isinstance(done, ActRefusedError):
                messages.warning(request, f"{place}{done}")
            elif not isinstance(done, Job):
                tell = messages.warning if done.has_problems else messages.success
                tell(request, f"{place}{done.sentence}", extra_tags=undo_url(broker, done))
            listing.changed(broker.pk)
        return redirect(next((job_url(done, back) for _, done in results if isinstance(done, Job)), back))

    return view


@dataclass
class SelectedRows:
    """What was selected: values by broker and vhost, what stands for each in the form, and how people call them."""

    things: dict[tuple[int, str], list[dict[str, str]]]
    keys: list[str]
    names: list[str]
    at_stake: str = ""

    @property
    def number(self) -> int:
        """How many things these are."""
        return len(self.keys)


def _is_confirmation(request: HttpRequest) -> bool:
    """A confirmation posts its rows in one field, since a list can have more rows than a form can have fields."""
    return "rows" in request.POST


def _selected(
    request: HttpRequest, listing: Listing[Any, Any, Any], operation: Operation, rights: Rights, broker_id: int | None
) -> SelectedRows:
    """Return all that match, or those that are named: by rows at first, and once they were shown one by one."""
    brokers = facts_of(rights, leases.now_ms(), None if broker_id is None else [broker_id])
    if broker_id is not None and not brokers:
        raise no_such_broker()
    rows = listing.rows(rights, brokers)
    ordered = listing.select(rows, listing.read(dict(request.GET.lists()))).ordered
    ticked = set(request.POST["rows"].split() if _is_confirmation(request) else request.POST.getlist("row"))
    everything = "all" in request.POST and not _is_confirmation(request)
    chosen, lines = SelectedRows(defaultdict(list), [], []), []
    for line in listing.lines(rows, ordered):
        whole_row, before = everything or line.key in ticked, chosen.number
        for key, values in listing.values_of(line).items():
            if (
                (whole_row or key in ticked)
                and listing.takes(line, operation)
                and may(rights, operation, line.broker_id, values["vhost"])
            ):
                chosen.things[line.broker_id, values["vhost"]].append(values)
                chosen.keys.append(key)
        if chosen.number > before:
            lines.append(line)
            word = listing.row(line, several=False).word
            several = chosen.number - before
            chosen.names.append(f"{word} ({several:,})" if several > 1 else word)
    chosen.at_stake = listing.at_stake(lines)
    return chosen


urlpatterns: list[URLPattern] = [
    pattern
    for listing in LISTS.values()
    if listing.operations
    for pattern in (
        path(f"{listing.path}/chosen", _view_of(listing), name=f"{listing.name}_selected"),
        path(
            f"brokers/<id:broker_id>/{listing.path}/chosen", _view_of(listing), name=f"broker_{listing.name}_selected"
        ),
    )
]
