"""Views for access reviews: the list of reviews, a review's page, and their dialogs."""

from collections import Counter
from collections.abc import Callable
from http import HTTPStatus

from django.contrib import messages
from django.core.paginator import Paginator
from django.db.models import Case, When
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.access.reviews.decisions import hash_entries
from brokers.access.reviews.lifecycle import explain_why_not_closable, find_running_trial
from brokers.access.reviews.models import Decision, Review
from brokers.access.trials.lifecycle import select_running_trials
from brokers.core.large_tables import match_unindexed
from brokers.core.nul_characters import remove_nul_characters
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.registry.models import BrokerObject
from dashboard.access.actions import reviews as acting
from dashboard.access.actions.reviews import ReviewRefusedError
from dashboard.access.forms.reviews import DecisionForm, RemainingDecisionsForm, StartReviewForm
from dashboard.access.queries.edits.plan import format_plan_title
from dashboard.access.queries.edits.trial import summarize_trial
from dashboard.access.queries.reviews.current_report import describe_unreviewed_users
from dashboard.access.queries.reviews.report import list_refusals_after_changes
from dashboard.access.queries.reviews.report_members import read_review_members
from dashboard.access.queries.reviews.report_summary import describe_observed_time
from dashboard.access.queries.reviews.report_tables import TABLES
from dashboard.access.queries.reviews.rows import (
    build_permission_rows,
    count_suggestion_risks,
    describe_missing_evidence,
    describe_usage_data_limitations,
    summarize_suggested_permissions,
)
from dashboard.access.queries.reviews.visible import (
    compute_review_progress,
    get_entry_or_404,
    get_review_or_404,
    get_reviewable_broker,
    list_review_entries,
    list_visible_reviews,
)
from dashboard.accounts.audit import Actor, get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.core.forms.base import Form
from dashboard.core.in_place import get_dialog_parent_url

_PAGE_SIZE = 50
_dialog = require_http_methods(["GET", "POST"])


@require_safe
def list_reviews(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the access reviews that cover the selected vhost. Operators of the broker also see its running trials."""
    rights = get_request_rights(request)
    broker = get_reviewable_broker(rights, broker_id)
    reviews = list_visible_reviews(rights, broker, remove_nul_characters(request.GET.get("vhost", "")))
    page = Paginator(reviews, _PAGE_SIZE // 2).get_page(request.GET.get("page"))
    context = {
        "broker": broker,
        "page": page,
        "rows": [(review, compute_review_progress(list_review_entries(rights, review))) for review in page],
        "today": timezone.localdate(),
        "may_edit": rights.has_role(Role.ADMINISTRATOR, broker_id),
        "has_history": rights.has_role(Role.OPERATOR, broker_id),
    }
    if context["has_history"]:
        trials = select_running_trials().filter(match_unindexed("plan__broker", broker.pk))
        context["trials"] = [(format_plan_title(trial.plan), summarize_trial(trial)) for trial in trials]
    return render(request, "access/reviews/list.html", context)


@_dialog
def start_review(request: HttpRequest, broker_id: int) -> HttpResponse:
    rights = get_request_rights(request)
    broker = get_broker_and_require_role(rights, broker_id, Role.ADMINISTRATOR)
    vhosts = BrokerObject.objects.filter(broker=broker, kind="vhost", gone_ms=None).values_list("name", flat=True)
    form = StartReviewForm(_get_post_data(request), vhosts, request.GET.get("vhost", ""), rights.username)
    if form.is_valid():
        try:
            review = acting.start_review(get_request_actor(request), broker, form.entered_review_settings)
        except ReviewRefusedError as error:
            form.add_errors({error.field: str(error)})
        else:
            return redirect(_build_review_url(review))
    return _render_form(request, "start", form, broker=broker)


@require_safe
def review_detail(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    """Show the entries of an access review, undecided ones first. The `q` query parameter filters them by user name."""
    rights = get_request_rights(request)
    review = get_review_or_404(rights, broker_id, review_id)
    entries, search = list_review_entries(rights, review), remove_nul_characters(request.GET.get("q", ""))
    shown = entries.filter(user__icontains=search).order_by(Case(When(decision="", then=0), default=1), "vhost", "user")
    page = Paginator(shown, _PAGE_SIZE).get_page(request.GET.get("page"))
    progress = compute_review_progress(entries)
    context = {
        "broker": review.broker,
        "review": review,
        "progress": progress,
        "page": page,
        "search": search,
        "is_searchable": bool(search) or progress.total > _PAGE_SIZE // 2,
        "rows": [
            (
                one,
                build_permission_rows(one.snapshot, one.patterns if one.decision else None),
                summarize_suggested_permissions(one.snapshot),
            )
            for one in page
        ],
        "decisions": Decision.choices,
        "refused_users": _format_refused_users(review) if rights.has_role(Role.OPERATOR, broker_id) else "",
        "trial": find_running_trial(review),
        "events": review.coverage.sources["events"],
        "coverage": formats.format_percent(min(review.coverage.sources["events"].share, 1)),
        "observed": describe_observed_time(review.coverage, review.read_ms - review.since_ms),
        "warren": read_review_members(rights, review),
        "gaps": describe_unreviewed_users(rights, review),
        "tables": [(name, label) for name, (label, _) in TABLES.items()],
        "today": timezone.localdate(),
        "may_edit": rights.has_role(Role.ADMINISTRATOR, broker_id),
        "sees_broker": rights.has_role(Role.OPERATOR, broker_id),
        "sees_review": rights.has_role(Role.OPERATOR, broker_id, review.vhost or None),
    }
    return render(request, "access/reviews/review.html", context)


@_dialog
def record_decision_for_entry(request: HttpRequest, broker_id: int, review_id: int, entry_id: int) -> HttpResponse:
    """Show one user's entry in an access review, and save the reviewer's decision."""
    rights = get_request_rights(request)
    review = get_review_or_404(rights, broker_id, review_id)
    entry = get_entry_or_404(rights, review, entry_id)
    if (choice := request.GET.get("decision", "")) not in Decision.values:
        raise Http404("Choose keep, narrow or remove as the decision.")
    form = DecisionForm(_get_post_data(request), entry, Decision(choice))
    if form.is_valid():
        try:
            acting.record_decision_for_entry(get_request_actor(request), review, entry, form.entered_decision)
        except ReviewRefusedError as error:
            form.add_errors({error.field: str(error)})
            # The dialog now shows the entry's current state, so the next attempt may replace it.
            form.data = {**form.data, "version": entry.version}
        else:
            return redirect(get_dialog_parent_url(request) or _build_review_url(review))
    lines = build_permission_rows(entry.snapshot)
    fields = [(line, form[line.name]) for line in lines if line.name in form.fields]
    context = {
        "entry": entry,
        "lines": lines,
        "fields": fields,
        "doubt": describe_missing_evidence(entry.snapshot),
        "limits": describe_usage_data_limitations(entry.snapshot),
    }
    return _render_form(request, "decide", form, broker=review.broker, review=review, **context)


@_dialog
def record_remaining_decisions(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    rights = get_request_rights(request)
    review = get_review_or_404(rights, broker_id, review_id)
    require_role(rights, Role.OPERATOR, review.broker, review.vhost)
    form = RemainingDecisionsForm(_get_post_data(request))
    if form.is_valid():
        comment, use_suggestions = form.cleaned_data["comment"], form.cleaned_data["decision"] != "keep"
        try:
            count = acting.record_decisions_for_remaining_entries(
                get_request_actor(request),
                review,
                comment,
                use_suggestions=use_suggestions,
                include_tentative=form.cleaned_data["decision"] == "all",
                seen=request.POST.get("seen", ""),
            )
        except ReviewRefusedError as error:
            form.add_error(None, str(error))
        else:
            messages.success(request, f"Recorded {format_quantity(count, 'decision')}.")
            return redirect(_build_review_url(review))
    entries = list(review.entries.filter(decision=""))
    suggested = Counter(
        entry.snapshot.suggestion.action for entry in entries if not entry.snapshot.suggestion.is_tentative
    )
    counts = [(label, suggested[value]) for value, label in Decision.choices]  # type: ignore[index]
    risks = count_suggestion_risks(entry.snapshot for entry in entries)
    context = {
        "counts": counts,
        "tentative": len(entries) - suggested.total(),
        "risks": risks,
        "seen": hash_entries(entries),
    }
    return _render_form(request, "remaining", form, broker=review.broker, review=review, **context)


@require_POST
def refresh_review(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    """Reload the review's permissions and usage from the broker."""
    review = get_review_or_404(get_request_rights(request), broker_id, review_id)
    try:
        count = acting.refresh_review(get_request_actor(request), review)
    except ReviewRefusedError as error:
        messages.warning(request, str(error))
    else:
        changed = f" {count:,} new or changed {'entry needs' if count == 1 else 'entries need'} a decision."
        messages.success(request, f"Refreshed permissions and usage.{changed if count else ''}")
    return redirect(_build_review_url(review))


@require_POST
def create_change_plan_from_review(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    review = get_review_or_404(get_request_rights(request), broker_id, review_id)
    try:
        return redirect(
            "pages:access_plan", broker_id, acting.create_plan_from_decisions(get_request_actor(request), review).pk
        )
    except ReviewRefusedError as error:
        messages.warning(request, str(error))
        return redirect(_build_review_url(review))


@_dialog
def close_review(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    review = get_review_or_404(get_request_rights(request), broker_id, review_id)
    return _confirm_review_action(request, review, "close", acting.close_review, _build_review_url(review))


@_dialog
def delete_review(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    review = get_review_or_404(get_request_rights(request), broker_id, review_id)
    return _confirm_review_action(
        request, review, "delete", acting.delete_review, reverse("pages:access_reviews", args=[broker_id])
    )


def _confirm_review_action(
    request: HttpRequest, review: Review, name: str, action: Callable[[Actor, Review], None], success_url: str
) -> HttpResponse:
    require_role(get_request_rights(request), Role.ADMINISTRATOR, review.broker)
    form = Form(_get_post_data(request))
    if form.is_valid():
        try:
            action(get_request_actor(request), review)
        except ReviewRefusedError as error:
            form.add_error(None, str(error))
        else:
            messages.success(request, f"Review {name}d.")
            return redirect(success_url)
    return _render_form(
        request,
        name,
        form,
        broker=review.broker,
        review=review,
        obstacle=explain_why_not_closable(review),
        refused_users=_format_refused_users(review) if name == "close" else "",
    )


def _format_refused_users(review: Review) -> str:
    refused = [] if review.is_closed else sorted({one.user for one in list_refusals_after_changes(review)})
    return format_truncated_list([f"“{user}”" for user in refused[:5]], len(refused))


def _get_post_data(request: HttpRequest) -> dict[str, str] | None:
    return request.POST.dict() if request.method == "POST" else None


def _render_form(request: HttpRequest, name: str, form: Form, **context: object) -> HttpResponse:
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors else HTTPStatus.OK
    return render(request, f"access/reviews/{name}.html", {"form": form, **context}, status=status)


def _build_review_url(review: Review) -> str:
    return reverse("pages:access_review", args=[review.broker_id, review.pk])


_REVIEW = "brokers/<id:broker_id>/access/reviews/<id:review_id>"
urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/reviews", list_reviews, name="access_reviews"),
    path("brokers/<id:broker_id>/access/reviews/new", start_review, name="access_review_start"),
    path(_REVIEW, review_detail, name="access_review"),
    path(f"{_REVIEW}/entries/<id:entry_id>", record_decision_for_entry, name="access_review_decide"),
    path(f"{_REVIEW}/remaining", record_remaining_decisions, name="access_review_remaining"),
    path(f"{_REVIEW}/refresh", refresh_review, name="access_review_refresh"),
    path(f"{_REVIEW}/plan", create_change_plan_from_review, name="access_review_plan"),
    path(f"{_REVIEW}/close", close_review, name="access_review_close"),
    path(f"{_REVIEW}/delete", delete_review, name="access_review_delete"),
]
