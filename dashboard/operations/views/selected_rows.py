"""Bulk operations on the rows selected in a list, with a confirmation and a result message."""

from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_POST

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import build_broker_not_found_error, get_broker_or_404
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import create_confirmation_prompt, parse_posted_confirmation
from dashboard.common.lists.listing import Listing
from dashboard.common.metrics.facts import list_broker_states
from dashboard.operations.actions.batch_operations import Batch, Selection, run_bulk_operation
from dashboard.operations.forms.operation import OperationForm
from dashboard.operations.views.operations import build_job_url, build_undo_url

# The number of names that the confirmation lists.
_NAMED = 12


def _build_bulk_action_view(listing: Listing[Any, Any, Any]) -> Any:
    """Return a view that runs an operation on the rows selected in a list."""

    @require_POST
    def bulk_action_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
        operation = OPERATIONS.get(request.POST.get("operation", ""))
        if operation is None or operation.name not in listing.operations:
            raise Http404("There is no such operation.")
        rights = get_request_rights(request)
        back = f"{listing.url(broker_id)}{listing.parse_query(dict(request.GET.lists())).build_query_string()}"
        chosen = _collect_selected_rows(request, listing, operation, rights, broker_id)
        if not chosen.things:
            messages.warning(
                request, "Nothing was changed. Select at least one row that you have permission to change."
            )
            return redirect(back)
        fields = [field for field in operation.fields if field not in operation.identifying_fields]
        texts = {field.name: request.POST.get(field.name, "") for field in fields}
        # A confirmation is for the rows that it showed, even if some of them are gone by now.
        keys = request.POST["rows"].split() if _is_from_confirmation_dialog(request) else chosen.keys
        batches = [
            Batch(get_broker_or_404(rights, pk), [{**thing, **texts} for thing in things])
            for (pk, _), things in chosen.things.items()
        ]
        title = f"{operation.button_label} {listing.format_count_with_noun(len(keys))}"
        selection = Selection(operation, batches, keys, title, tuple(filter(None, [chosen.at_stake])))
        try:
            results = run_bulk_operation(get_request_actor(request), selection, parse_posted_confirmation(request))
        except ConfirmationRequiredError as error:
            context = {
                "operation": operation,
                "prompt": create_confirmation_prompt(request, error),
                "rows": " ".join(keys),
                "names": chosen.names[:_NAMED],
                "more": max(0, len(chosen.names) - _NAMED),
                "back": back,
                "form": OperationForm.build_for_display(fields, texts, {}),
            }
            return render(request, "operations/chosen.html", context)
        except (ActionRefusedError, InvalidValuesError) as error:
            messages.warning(request, f"{error} Nothing was changed.")
            return redirect(back)
        for broker, done in results:
            place = f"{broker.name}: " if len(results) > 1 else ""
            if isinstance(done, ActionRefusedError):
                messages.warning(request, f"{place}{done}")
            elif not isinstance(done, Job):
                tell = messages.warning if done.has_problems else messages.success
                tell(request, f"{place}{done.detail}", extra_tags=build_undo_url(broker, done))
            listing.invalidate_cache(broker.pk)
        return redirect(next((build_job_url(done, back) for _, done in results if isinstance(done, Job)), back))

    return bulk_action_view


@dataclass
class SelectedRows:
    """The objects that the user selected in a list for a bulk operation."""

    things: dict[tuple[int, str], list[dict[str, str]]]
    keys: list[str]
    names: list[str]
    at_stake: str = ""

    @property
    def object_count(self) -> int:
        return len(self.keys)


def _is_from_confirmation_dialog(request: HttpRequest) -> bool:
    """Return whether the request comes from the confirmation dialog rather than from the list page.

    Only the dialog posts a `rows` field. It puts the whole selection there to stay under Django's limit on form fields.
    """
    return "rows" in request.POST


def _collect_selected_rows(
    request: HttpRequest, listing: Listing[Any, Any, Any], operation: Operation, rights: Rights, broker_id: int | None
) -> SelectedRows:
    """Return the objects that the user selected in a list and is allowed to run the operation on.

    On the list page, the user can select all rows that match the filters. Once the confirmation dialog is submitted,
    only the objects that it listed are returned.
    """
    brokers = list_broker_states(rights, clock.now_ms(), None if broker_id is None else [broker_id])
    if broker_id is not None and not brokers:
        raise build_broker_not_found_error()
    rows = listing.load_rows(rights, brokers)
    ordered = listing.filter_and_sort_rows(rows, listing.parse_query(dict(request.GET.lists()))).shown
    ticked = set(request.POST["rows"].split() if _is_from_confirmation_dialog(request) else request.POST.getlist("row"))
    everything = "all" in request.POST and not _is_from_confirmation_dialog(request)
    chosen, lines = SelectedRows(defaultdict(list), [], []), []
    for line in listing.get_row_data(rows, ordered):
        whole_row, before = everything or line.key in ticked, chosen.object_count
        for key, values in listing.get_operation_targets(line).items():
            if (
                (whole_row or key in ticked)
                and listing.supports_operation(line, operation)
                and can_run_operation(rights, operation, line.broker_id, values["vhost"], values.get("name"))
            ):
                chosen.things[line.broker_id, values["vhost"]].append(values)
                chosen.keys.append(key)
        if chosen.object_count > before:
            lines.append(line)
            word = listing.build_row(line, several=False).display_name
            several = chosen.object_count - before
            chosen.names.append(f"{word} ({several:,})" if several > 1 else word)
    chosen.at_stake = listing.describe_operation_impact(lines)
    return chosen


def build_url_patterns(listing: Listing[Any, Any, Any]) -> list[URLPattern]:
    """Return the URLs of a list's bulk operations, for all brokers and for one."""
    if not listing.operations:
        return []
    view = _build_bulk_action_view(listing)
    return [
        path(f"{listing.path}/chosen", view, name=f"{listing.name}_selected"),
        path(f"brokers/<id:broker_id>/{listing.path}/chosen", view, name=f"broker_{listing.name}_selected"),
    ]
