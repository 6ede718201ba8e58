"""The settings for automatic scans and collecting, and the dialog that asks how to follow queues."""

import json
from collections import Counter
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core.text.queue_links import build_dead_letters_url
from brokers.core.units.patterns import escape_glob, format_pattern_list
from brokers.core.units.plurals import format_count_with_noun
from brokers.messages.follow.safety import RAISES_COUNTS, ReasonCode
from brokers.messages.follow.status import find_collecting_rule
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import AutoScanRule, FollowMode
from brokers.messages.store.space import load_settings
from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import require_global_admin
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.common.queues.selection_form import build_selection_values
from dashboard.core.responses import sanitize_local_path
from dashboard.messages.actions import auto_scans as acting
from dashboard.messages.actions.retention import preview_shorter_retention, shorten_retention
from dashboard.messages.forms.auto_scans import AutoScanRuleForm
from dashboard.messages.queries.auto_scan_preview import QueueKey, QueuePreview
from dashboard.messages.queries.auto_scans import list_covered_queues


def build_auto_scans_context(request: HttpRequest) -> dict[str, Any]:
    """Return the rules and the queues that they cover."""
    covered = list_covered_queues()
    waiting = Counter(queue.status.unconfirmed_rule for queue in covered)
    return {
        "scan_rules": [
            (rule, waiting[rule], _build_change_url(rule)) for rule in AutoScanRule.objects.select_related("broker")
        ],
        "queues": Paginator(covered, 50).get_page(request.GET.get("page")),
    }


@require_http_methods(["GET", "POST"])
@require_global_admin
def add_rule(request: HttpRequest) -> HttpResponse:
    """Ask for the patterns, unless the link has them, and then for the mode."""
    form = AutoScanRuleForm(
        request.POST if request.method == "POST" else _read_link(request), initial=request.GET.dict()
    )
    if not form.is_valid():
        status = HTTPStatus.UNPROCESSABLE_ENTITY if form.is_bound else HTTPStatus.OK
        return render(request, "messages/auto_scans/add.html", {"form": form}, status=status)
    values = form.cleaned_data
    rule = acting.load_rule(get_object_or_404(Broker, pk=values["broker"]), values["vhost"], form.selection)
    if request.method == "GET" or "check" in request.POST:
        return _render_choice(request, rule, values["mode"])
    rule.mode = values["mode"] or rule.mode
    rule.raise_delivery_counts = values["raise_delivery_counts"]
    try:
        change = acting.save_rule(
            get_request_actor(request),
            rule,
            values[f"{rule.mode}_queues"],
            allow_policy=values[f"{rule.mode}_policy"],
            accepted=values["accepted_queues"],
        )
    except ActionRefusedError as error:
        return _render_choice(request, rule, rule.mode, str(error))
    if rule.only_queue and (option := _find_missing_option(rule, change.checked)):
        problem = f"Warren isn’t following {rule.only_queue[1]} yet. To continue, select “{option}”."
        return _render_choice(request, rule, rule.mode, problem)
    shared = [one.key for one in change.checked if one.other_reader and one.key not in values["accepted_queues"]]
    if shared and rule.mode == FollowMode.COLLECT:
        warning = f"Saved, but another reader stops Warren from following {_name_queues(shared)}."
        if rule.only_queue:
            remedy = "To continue anyway, select “Move messages despite other readers”."
            return _render_choice(request, rule, rule.mode, f"{warning} {remedy}")
        messages.warning(request, warning)
    else:
        _report_verdicts(request, rule, change.checked)
    return _finish_stopping(request, rule.broker, change.stopped)


@require_http_methods(["GET", "POST"])
@require_global_admin
def delete_rule(request: HttpRequest, rule_id: int) -> HttpResponse:
    rule = get_object_or_404(AutoScanRule, pk=rule_id)
    if request.method == "GET":
        return render(request, "messages/auto_scans/delete.html", {"rule": rule, **_describe_stopping(rule)})
    stopped = acting.delete_rule(get_request_actor(request), rule)
    messages.success(request, "Deleted the rule.")
    return _finish_stopping(request, rule.broker, stopped)


@require_http_methods(["GET", "POST"])
@require_global_admin
def confirm_retention(request: HttpRequest, queue_id: int) -> HttpResponse:
    row = get_object_or_404(get_collected_queues(), pk=queue_id)
    back = build_dead_letters_url(row.broker_id, row.vhost, row.queue)
    if row.shorter_ttl_ms is not None:
        if request.method == "GET":
            return render_confirmation_page(request, preview_shorter_retention(row, row.shorter_ttl_ms), back)
        try:
            shorten_retention(get_request_actor(request), row, row.shorter_ttl_ms, parse_posted_confirmation(request))
        except ConfirmationRequiredError as error:
            return render_confirmation_page(request, error, back)
    messages.success(request, "The retention matches the queue’s TTL.")
    return redirect(back)


def _find_missing_option(rule: AutoScanRule, checked: list[QueuePreview]) -> str:
    """Return the label of the checkbox that would let Warren follow a queue, or ""."""
    for queue in checked:
        obstacle = queue.get_verdict(rule.mode).obstacle
        if obstacle == RAISES_COUNTS:
            return "Allow raising delivery counts"
        if obstacle and obstacle.reason_code == ReasonCode.NEEDS_POLICY:
            return "Remove the delivery limit"
    return ""


def _read_link(request: HttpRequest) -> dict[str, str] | None:
    """A link has a queue's `name`, or else patterns."""
    values = {field: request.GET.get(field, "") for field in ("broker", "vhost", "include", "exclude", "mode")}
    if name := request.GET.get("name"):
        return values | {"vhost": escape_glob(values["vhost"]), "include": format_pattern_list([escape_glob(name)])}
    return values if values["include"] else None


def _build_change_url(rule: AutoScanRule) -> str:
    values = build_selection_values(rule.selection)
    place = {"broker": rule.broker_id, "vhost": rule.vhost, "include": values["include"] or "*"}
    return f"{reverse('pages:auto_scans_add')}?{urlencode(place | {'exclude': values['exclude']})}"


def _get_next_url(request: HttpRequest) -> str:
    return sanitize_local_path(request.GET.get("next", "")) or reverse("pages:message_settings", fragment="scans")


def _render_choice(request: HttpRequest, rule: AutoScanRule, mode: str, problem: str = "") -> HttpResponse:
    status = HTTPStatus.CONFLICT if problem else HTTPStatus.OK
    preview = None
    try:
        preview = acting.preview_rule(get_request_actor(request), rule)
    except ActionRefusedError as error:
        problem = problem or f"Warren could not check the queues. {error}"
    queues = preview.queues if preview else []
    in_force = rule.only_queue and find_collecting_rule(rule.broker.auto_scan_rules.all(), *rule.only_queue)
    context = {
        "rule": rule,
        "mode": mode or (in_force or rule).mode,
        "problem": problem,
        "selection": build_selection_values(rule.selection),
        "still_collected": acting.list_excluded_but_collected(rule),
        "preview": preview,
        "scan": _describe_mode(request, rule, queues, FollowMode.SCAN),
        "collect": _describe_mode(request, rule, queues, FollowMode.COLLECT),
        "form": AutoScanRuleForm(initial={"raise_delivery_counts": rule.raise_delivery_counts}),
        "asks_about_counts": rule.raise_delivery_counts or not queues or any(one.raises_counts for one in queues),
        "storage": load_settings(),
        "next_url": _get_next_url(request),
        **_describe_stopping(rule),
    }
    return render(request, "messages/auto_scans/follow.html", context, status=status)


def _describe_mode(
    request: HttpRequest, rule: AutoScanRule, queues: list[QueuePreview], mode: FollowMode
) -> dict[str, Any]:
    rows = [(queue, queue.get_verdict(mode)) for queue in queues]
    working = [queue for queue, verdict in rows if verdict.obstacle is None]
    shared = [queue.key for queue in working if queue.other_reader]
    was_submitted = f"{mode}_queues" in request.POST
    return {
        "mode": mode.value,
        "rows": sorted(rows, key=lambda row: (row[1].obstacle is None, not row[0].other_reader)),
        "working": len(working),
        "ready": sum(queue.ready or 0 for queue in working),
        "policies": sum(verdict.sets_policy for _, verdict in rows),
        "allows_policy": bool(request.POST.get(f"{mode}_policy") or (rule.only_queue and not was_submitted)),
        "shared_keys": json.dumps(shared) if shared else "",
        "unknown_readers": working[0].unknown_readers if working else "",
        "has_ttl": any(queue.ttl_ms is not None for queue in working),
        "keys": json.dumps([queue.key for queue in (working if mode is FollowMode.COLLECT else queues)]),
    }


def _describe_stopping(rule: AutoScanRule) -> dict[str, int]:
    counts = acting.list_queues_to_stop(rule)
    return {"stopped_queues": len(counts), "stopped_messages": sum(counts.values())}


def _report_verdicts(request: HttpRequest, rule: AutoScanRule, checked: list[QueuePreview]) -> None:
    blocked = {one.key: obstacle for one in checked if (obstacle := one.get_verdict(rule.mode).obstacle)}
    if working := [one.key for one in checked if one.key not in blocked]:
        place = "move to the archive" if rule.mode == FollowMode.COLLECT else "stay in RabbitMQ"
        messages.success(request, f"Following {_name_queues(working)}. Messages {place}.")
    elif not blocked:
        messages.success(request, "Saved.")
    if blocked:
        obstacles = {(one.reason, one.remedy) for one in blocked.values()}
        why = " ".join(obstacles.pop()) if len(obstacles) == 1 else "The settings page lists the reasons."
        messages.warning(request, f"Saved, but Warren can’t follow {_name_queues(list(blocked))}. {why}")
    patterns = escape_glob(rule.broker.name), rule.vhost, rule.selection
    if (rule.selection.exclude or not checked) and (
        warning := PatternCheck().find_warning("queue", *patterns, entry="rule")
    ):
        messages.warning(request, warning)


def _finish_stopping(request: HttpRequest, broker: Broker, stopped: list[QueueKey]) -> HttpResponse:
    if not stopped:
        return redirect(_get_next_url(request))
    result = acting.put_back_queues(get_request_actor(request), broker, stopped if "put_back" in request.POST else ())
    fate = "The messages are being put back." if result.jobs else "Earlier messages stay in the archive."
    messages.success(request, f"New messages in {_name_queues(stopped)} stay in RabbitMQ. {fate}")
    for error in result.errors:
        messages.warning(request, error)
    if len(result.jobs) == 1:
        return redirect("pages:replay", result.jobs[0].pk)
    return redirect(_get_next_url(request))


def _name_queues(keys: list[QueueKey]) -> str:
    return keys[0][1] if len(keys) == 1 else format_count_with_noun(len(keys), "queue")


urlpatterns: list[URLPattern] = [
    path("settings/automatic-scans/add", add_rule, name="auto_scans_add"),
    path("settings/automatic-scans/<id:rule_id>/delete", delete_rule, name="auto_scans_delete"),
    path("settings/collected-queues/<id:queue_id>/retention", confirm_retention, name="shorten_retention"),
]
