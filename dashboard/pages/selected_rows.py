"""Operations on rows that were selected in a list: first what they do to how many, then the report."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from django.contrib import messages
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import urlencode
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST

from brokers import leases
from brokers.jobs.models import Job
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, no_such_broker
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights, rights_for
from dashboard.acting.batch_operations import run_many
from dashboard.lists.listing import Listing
from dashboard.lists.registry import LISTS
from dashboard.pages.operations import undo_url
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
            messages.warning(request, "Nothing was selected that is still there and that you may change.")
            return redirect(back)
        typed = request.POST.get("typed", "")
        sure = "sure" in request.POST and (not operation.loses_messages or typed == str(chosen.number))
        if not sure:
            context = {
                "operation": operation,
                "things": listing.counted(chosen.number),
                "chosen": chosen,
                "names": chosen.names[:_NAMED],
                "more": max(0, len(chosen.names) - _NAMED),
                "back": back,
                "fields": [field for field in operation.fields if field not in operation.named],
                "mistyped": bool(typed),
            }
            return render(request, "operations/chosen.html", context)
        more = {
            field.name: request.POST.get(field.name, "") for field in operation.fields if field not in operation.named
        }
        under_way: list[str] = []
        for (place, _), values in chosen.things.items():
            broker = broker_or_404(rights, place)
            try:
                done = run_many(by_request(request), broker, operation, [{**thing, **more} for thing in values])
            except ActRefusedError as error:
                messages.warning(request, f"{broker.name}: {error}")
                continue
            if isinstance(done, Job):
                under_way.append(reverse("pages:operation_job", args=[place, done.pk]))
            else:
                tell = messages.warning if done.failed else messages.success
                tell(request, f"{broker.name}: {done.sentence}", extra_tags=undo_url(broker, done))
            listing.changed(place)
        return redirect(f"{under_way[0]}?{urlencode({'back': back})}" if under_way else back)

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

    @property
    def joined(self) -> str:
        """The keys in one field: a form may have a thousand fields, and a list more rows."""
        return " ".join(self.keys)


def _selected(
    request: HttpRequest, listing: Listing[Any, Any, Any], operation: Operation, rights: Rights, broker_id: int | None
) -> SelectedRows:
    """Return all that match, or those that are named: by rows at first, and once they were shown one by one."""
    brokers = facts_of(rights, leases.now_ms(), None if broker_id is None else [broker_id])
    if broker_id is not None and not brokers:
        raise no_such_broker()
    rows = listing.rows(rights, brokers)
    ordered = listing.select(rows, listing.read(dict(request.GET.lists()))).ordered
    ticked = {*request.POST.getlist("row"), *request.POST.get("rows", "").split()}
    chosen, lines = SelectedRows(defaultdict(list), [], []), []
    for line in listing.lines(rows, ordered):
        whole_row, before = "all" in request.POST or line.key in ticked, chosen.number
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
