"""Views for replayed messages whose delivery the broker never confirmed."""

from typing import Final

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST

from brokers.core.nul_characters import remove_nul_characters
from brokers.jobs.services import JobError
from brokers.messages.ledger.ledger import MessageOutcome
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.rights import get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.messages.actions import replay_controls
from dashboard.messages.actions.reveal import MAX_REASON, reveal_ledger
from dashboard.messages.queries.replays.doubts import group_unconfirmed_messages
from dashboard.messages.queries.replays.job_permissions import describe_missing_job_permission
from dashboard.messages.queries.replays.ledger import (
    filter_by_ids,
    parse_ledger_entry_id,
    read_ledger_messages,
)
from dashboard.messages.queries.replays.visible_replays import (
    Replay,
    get_replay_or_404,
)

# Each row is a form field, and Django accepts 1,000 fields.
_PAGE_SIZE: Final = 500


@require_http_methods(["GET", "POST"])
def unconfirmed_messages_page(request: HttpRequest, replay_id: int) -> HttpResponse:
    """List the replayed messages whose delivery is unconfirmed. A POST filters the list by ID, or reveals it."""
    replay, rights = get_replay_or_404(get_request_rights(request), replay_id), get_request_rights(request)
    reason = remove_nul_characters(request.POST.get("reason", "")).strip()[:MAX_REASON]
    replay = reveal_ledger(get_request_actor(request), replay, reason, "messages in doubt")
    rows = list(read_ledger_messages(replay, (MessageOutcome.DOUBT,)))
    if replay.job.is_live or not rows:
        return redirect("pages:replay", replay_id)
    offers_reveal = replay.may_reveal and (replay.is_ledger_revealed or any(row.is_masked for row in rows))
    total, ids = len(rows), remove_nul_characters(request.POST.get("ids", "")).strip()
    excludes = request.POST.get("match") == "exclude"
    rows, masked = filter_by_ids(rows, ids, excludes=excludes) if ids else (rows, 0)
    groups = {line: group for group in group_unconfirmed_messages(replay) for line in group.lines}
    page = Paginator(rows, _PAGE_SIZE).get_page(1 if ids else request.GET.get("page"))
    context = {
        "replay": replay,
        "total": total,
        "page": page,
        "rows": [(row, groups.get(parse_ledger_entry_id(row.line))) for row in page],
        "ids": ids,
        "masked": masked,
        "offers_reveal": offers_reveal,
        "reason": reason,
        "max_reason": MAX_REASON,
        "may_resolve": not describe_missing_job_permission(rights, replay.job),
    }
    return render(request, "messages/replays/doubt_list.html", context)


@require_POST
def resend_or_delete_unconfirmed_messages(request: HttpRequest, replay_id: int) -> HttpResponse:
    """The user deletes Warren's copies if the messages turn out to have arrived."""
    replay = get_replay_or_404(get_request_rights(request), replay_id)
    again = request.POST.get("do") == "again"
    lines = _get_selected_message_keys(request, replay)
    actor = get_request_actor(request)
    consent = parse_posted_confirmation(request)
    back = reverse("pages:replay", args=[replay_id])
    if lines is not None and not lines:
        is_stale = "group" in request.POST
        messages.warning(
            request, "These messages were already resolved." if is_stale else "Select at least one message."
        )
        return redirect(back)
    try:
        if not again and not consent.token:
            return render_confirmation_page(
                request, replay_controls.preview_deleting_unconfirmed_messages(actor, replay.job, lines), back
            )
        return redirect(
            "pages:replay",
            replay_controls.resolve_unconfirmed_messages(actor, replay.job, lines, again=again, consent=consent).pk,
        )
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back)
    except (ActionRefusedError, JobError) as error:
        messages.warning(request, str(error))
    return redirect(back)


def _get_selected_message_keys(request: HttpRequest, replay: Replay) -> list[tuple[int, int]] | None:
    if "all" in request.POST:
        return None
    if "group" in request.POST:
        return [
            line
            for group in group_unconfirmed_messages(replay)
            if group.key == request.POST["group"]
            for line in group.lines
        ]
    try:
        return [parse_ledger_entry_id(line) for line in request.POST.getlist("line")]
    except ValueError as error:
        raise Http404("This message is not in the replay.") from error


urlpatterns: list[URLPattern] = [
    path("replays/<id:replay_id>/in-doubt", unconfirmed_messages_page, name="replay_doubts"),
    path("replays/<id:replay_id>/settle", resend_or_delete_unconfirmed_messages, name="replay_settle"),
]
