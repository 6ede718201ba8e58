"""The dialogs that permanently delete stored messages."""

from collections.abc import Callable
from functools import partial

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.messages.content.reading import load_content_reader
from brokers.messages.store.contents import load_contents, read_content
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.common.confirmations.contract import ConfirmationRequiredError, Consent
from dashboard.common.confirmations.preview import Preview
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.messages.actions.damage import delete_damaged, preview_deleting_damaged
from dashboard.messages.actions.erase import describe_erasure
from dashboard.messages.actions.erase_message import LastCopiesError, MessageErasure
from dashboard.messages.queries.scan_status import datetime_from_ms
from dashboard.messages.queries.search import describe_message
from dashboard.messages.queries.selected import read_param
from dashboard.messages.views.selection_actions import render_action_error


@require_http_methods(["GET", "POST"])
def delete_damaged_dialog(request: HttpRequest, broker_id: int) -> HttpResponse:
    actor = get_request_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    arguments = actor, broker, read_param(request.GET, "vhost"), read_param(request.GET, "name")
    preview = partial(preview_deleting_damaged, *arguments)
    return confirm_and_erase(request, preview, partial(delete_damaged, *arguments), reverse("pages:problems"))


@require_http_methods(["GET", "POST"])
def erase_message_dialog(request: HttpRequest, broker_id: int) -> HttpResponse:
    actor = get_request_actor(request)
    vhost, queue, digest, query = (read_param(request.GET, name) for name in ("vhost", "name", "digest", "q"))
    chosen = [int(pk) for pk in request.GET.getlist("last_copy") if pk.isdecimal() and len(pk) < 19]
    last_copies = chosen if "has_chosen" in request.GET else None
    erasure = MessageErasure(actor, get_broker_or_404(actor.rights, broker_id), vhost, queue, digest, last_copies)
    back_url = reverse("pages:message_search", query={"q": query})
    return confirm_and_erase(request, erasure.preview, lambda consent: describe_erasure(erasure.run(consent)), back_url)


def confirm_and_erase(
    request: HttpRequest, preview: Callable[[], Preview], erase: Callable[[Consent], str], back_url: str
) -> HttpResponse:
    """`erase` returns its result as a sentence."""
    consent = parse_posted_confirmation(request)
    try:
        if not consent.token:
            return render_confirmation_page(request, preview(), back_url)
        messages.success(request, erase(consent))
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back_url)
    except LastCopiesError as error:
        rows = [
            (row, datetime_from_ms(row.archived_ms), describe_message(load_content_reader(row.queue).read(content)))
            for row, content in ((row, read_content(row)) for row in load_contents(error.rows))
        ]
        return render(request, "messages/last_copies.html", {"rows": rows, "back_url": back_url})
    except ActionRefusedError as error:
        return render_action_error(request, "Erase", str(error), back_url)
    return redirect(back_url)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/damaged-messages/delete", delete_damaged_dialog, name="delete_damaged"),
    path("brokers/<id:broker_id>/dead-letters/erase", erase_message_dialog, name="erase_message"),
]
