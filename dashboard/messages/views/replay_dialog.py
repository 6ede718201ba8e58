"""The dialog that replays, moves, archives or deletes the messages of a queue, a selection or the archive."""

import datetime as dt
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from django.http import Http404, HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods

from brokers.core import clock
from brokers.core.text.queue_links import build_dead_letters_url, build_queue_url, get_archive_url
from brokers.core.text.wording import format_quantity
from brokers.jobs.services import JobError
from brokers.messages.index.store import MAX_MESSAGES, ScanUnavailableError
from brokers.messages.ledger.spec import HOLD_NONE, ArchiveSpec, DeleteSpec, ReplaySpec, Spec, Target, change_options
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.messages.sending.routing.choices import is_chosen_for_a_listener
from brokers.messages.sending.undo.availability import UndoOffer
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Permission, Rights, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import (
    create_confirmation_prompt,
    parse_posted_confirmation,
)
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.ids import parse_id
from dashboard.messages.actions import replay_choices, replays, saved_header_edits, scans
from dashboard.messages.actions.replay_authorization import ReplayAccess, authorize_replay
from dashboard.messages.actions.replay_confirmation import preview_replay
from dashboard.messages.actions.replay_request import InvalidReplayError, JobRequest, build_request
from dashboard.messages.actions.replay_sources import SCAN_PARAMS, ReplaySource, find_replay_source
from dashboard.messages.forms.replay import ReplayForm, parse_target_vhost
from dashboard.messages.queries.collected import replays_from_archive
from dashboard.messages.queries.group_titles import find_group_title
from dashboard.messages.queries.peek_callout import PeekNotice, fetch_peek_notice
from dashboard.messages.queries.replays.checks import check_planned_replay
from dashboard.messages.queries.replays.dry_run import build_dialog_title, summarize_dry_run
from dashboard.messages.queries.replays.header_paths import parse_header_field_name
from dashboard.messages.queries.replays.message_changes import build_message_changes
from dashboard.messages.queries.replays.replay_targets import get_replay_target_choices, list_target_queue_names
from dashboard.messages.queries.replays.undo import build_undo_notice
from dashboard.messages.queries.scan_status import ScanStatus, datetime_from_ms, get_scan_status
from dashboard.messages.queries.selected import ScanSelection, is_archive_requested, read_param
from dashboard.messages.views.replay_preview import ReplayPreview, RetryField, build_retry_field, load_signed_summary
from dashboard.messages.views.selection_actions import render_action_error

_SELECTION_PARAMS: Final = ("vhost", "name", "archived", "undo_of", "group", "digest", *SCAN_PARAMS)
_LISTED_GROUPS: Final = 4


class _ReplayDialog:
    """Handles one request. The template reads the public attributes."""

    def __init__(self, request: HttpRequest, access: ReplayAccess, params: QueryDict, outline: JobRequest) -> None:
        broker = outline.broker
        self._request = request
        self._access = access
        self._actor = access.actor
        self._rights = self._actor.rights
        self._broker = broker
        self._params = params
        self._step = request.POST.get("do", "")
        self._target_broker = outline.target_broker
        self.spec = outline.spec
        self.vhost = self.spec.vhost
        self.queue = self.spec.queue
        self.undo_of = parse_id(read_param(params, "undo_of"))
        self.is_archive = bool(self.undo_of) or is_archive_requested(params)
        self.may_peek = self._rights.has_permission(Permission.PEEK, broker.pk, self.vhost, self.queue)
        self.may_purge = self._rights.has_permission(Permission.PURGE, broker.pk, self.vhost, self.queue)
        polled = find_queue(self._rights, broker.pk, self.vhost, self.queue, clock.now_ms())
        self.has_dead_letters = polled is None or polled.detail.is_dead_letter_queue or "scan" in params
        self.form = ReplayForm(params, type(self.spec), has_source_queue=self.has_dead_letters or self.is_archive)
        self.source = ReplaySource()
        self.scan_status = ScanStatus()
        self.read_notice: PeekNotice | None = None
        self.preview: ReplayPreview | None = None
        self.is_loading = False
        self.listener_queue = ""
        self.hint = ""
        self.problem = ""

    @property
    def verb(self) -> str:
        if self.spec.target is None:
            return "Delete" if self.spec.deletes else "Archive"
        return "Replay" if self.has_dead_letters or self.is_archive else "Move"

    @property
    def back_url(self) -> str:
        if self.undo_of:
            return reverse("pages:replay", args=[self.undo_of])
        if self.source.found:
            return self.source.found.back_url
        if self.is_archive:
            return get_archive_url(self._broker.pk, self.vhost, self.queue)
        if self.has_dead_letters:
            return build_dead_letters_url(self._broker.pk, self.vhost, self.queue)
        return build_queue_url(self._broker.pk, self.vhost, self.queue)

    @property
    def can_scan(self) -> bool:
        return self.may_peek and self.has_dead_letters and self.read_notice is not None and self.read_notice.can_peek

    @property
    def offers_dry_run(self) -> bool:
        """A dry run reads the queue for one preview only, so it is for when a scan doesn't help."""
        if self.source.has_preview:
            return False
        return not self.can_scan or bool(self.problem or self.scan_status.error or self.source.outdated_count)

    @property
    def needs_target(self) -> bool:
        """Whether the user probably has to choose or correct the target."""
        if self.preview:
            is_asking = any(question.is_held for question in self.preview.report.retry_questions)
            return bool(self.preview.summary.stay) and not self.preview.summary.go and not is_asking
        has_other_target = self.form.target_kind != "own_queue"
        return self.form.has_target_error or (has_other_target and bool(self.problem))

    def respond(self) -> HttpResponse:
        if "ticked" in self._params and not {"digest", "group"} & set(self._params):
            return self._render_error("Nothing was selected. Select at least one message or failure group.")
        try:
            self._run_side_action()
            self._load_source()
            damaged = self.source.count_damaged()
            if response := self._preview_or_start():
                return response
            if self.preview and self.source.count_damaged() > damaged:
                # The preview has found damage, so the selection has changed.
                self.preview = None
                self._load_source()
                if response := self._preview_or_start():
                    return response
        except ScanUnavailableError as error:
            if not self.form.is_submitted:
                return self._render_error(error.detail)
            self.problem = error.detail
        except (ActionRefusedError, JobError) as error:
            if isinstance(error, InvalidReplayError) and error.field:
                self.form.add_errors({error.field: str(error)})
            else:
                self.problem = str(error)
        return self._render()

    def _run_side_action(self) -> None:
        place = self._broker, self.vhost, self.queue
        if field_name := self._request.POST.get("forget"):
            saved_header_edits.delete_header_edit(self._actor, *place, parse_header_field_name(field_name))
        if self._step == "scan":
            # The button is below the notice that describes the read.
            scans.start_scan(self._actor, *place, MAX_MESSAGES, allow_policy=True)

    def _load_source(self) -> None:
        place = self._broker, self.vhost, self.queue
        if self.may_peek and not self.is_archive and "scan" not in self._params:
            self.scan_status = get_scan_status(self._rights, *place)
        if self.scan_status.progress:
            return  # the scan is holding the messages, so the queue looks empty
        self.source = find_replay_source(self._rights, self._broker, self._params)
        if self.source.found and self.spec.target:
            self._preselect_listener_queue(self.source.found)
        if self.source.outdated_count or (self.source.ready and not self.source.has_preview):
            sees_all = self._rights.can_see_whole_broker(self._broker.pk)
            self.read_notice = fetch_peek_notice(*place, MAX_MESSAGES, "", sees_all_vhosts=sees_all)

    def _preselect_listener_queue(self, found: ScanSelection) -> None:
        self.listener_queue = replay_choices.load_listener_queue(found)
        if self.listener_queue and "to" not in self._params:
            self.form.data = {**self.form.data, "to": "queue", "to_queue": self.listener_queue}

    def _preview_or_start(self) -> HttpResponse | None:
        if self.scan_status.progress or not self.form.is_valid():
            return None
        spec = self.form.to_spec()
        if self.source.is_explicit:
            spec = change_options(spec, hold_after=HOLD_NONE)
        scanned = self.source.select_messages(spec)
        replay = build_request(self._broker, spec, self._target_broker, self.form.header_edits, scanned)
        if replay.spec.select.count == 0:
            self.hint = "These messages were already replayed, archived or deleted."
            if self.form.has_filters:
                self.hint = "No messages match the filters."
        elif replay.target_queue == "":
            self.hint = "Enter a queue name."
        elif self.source.is_free_to_read and self._request.method == "GET":
            self.is_loading = True
        elif self._step == "start" and "confirmation" in self._request.POST:
            try:
                return self._start(replay)
            except ConfirmationRequiredError as error:
                self.preview = self._build_preview(replay, error.reason)
        else:
            self.preview = self._build_preview(replay)
        return None

    @property
    def targets_other_listener(self) -> bool:
        queue = self.form.data.get("to_queue") if self.preview and self.form.target_kind == "queue" else ""
        if not queue or queue == self.listener_queue or self.source.found is None:
            return False
        is_chosen = is_chosen_for_a_listener(self._broker.pk, self.vhost, self.queue, queue)
        return is_chosen and bool(self.source.found.find_only_listener())

    def _start(self, replay: JobRequest) -> HttpResponse:
        consent = parse_posted_confirmation(self._request)
        found = self.source.found
        listener = found.find_only_listener() if found else ""
        job = replays.start_audited_replay(self._access, replay, consent, load_signed_summary(self._request))
        if found:
            replay_choices.save_listener_queue(found, listener, replay)
        for header, action in self.form.header_edits_to_save.items():
            saved_header_edits.save_header_edit(self._actor, self._broker, self.vhost, self.queue, header, action)
        return redirect("pages:replay", job.pk)

    def _build_preview(self, replay: JobRequest, reason: str = "") -> ReplayPreview:
        spec = replay.spec
        if self._step == "try":
            report = replays.simulate_replay(self._access, replay)
        else:
            report = self.source.preview(self._access, replay)
        is_filtered = not spec.select.selects_all
        summary = summarize_dry_run(report, clock.now_ms(), first=None if is_filtered else spec.first)
        ticked = len(spec.select.digests) if is_filtered else None
        amount = summary.estimate_amount(first=spec.first, ticked=ticked)
        button = amount.label_start_button(self.verb, canary=spec.canary)
        title = build_dialog_title(self.verb, amount, spec.target, summary) if button else ""
        prompt = create_confirmation_prompt(self._request, preview_replay(replay, report))
        checks = check_planned_replay(self._rights, replay.target_broker, spec.target_vhost, report, self.source.found)
        undo = None if spec.archives else build_undo_notice(self._rights, UndoOffer(prompt.preview.undo))
        prompt = replace(prompt, reason=reason, offers_new=False)
        return ReplayPreview(replay, report, summary, title, button, prompt, checks, undo)

    def _list_facts(self) -> list[tuple[str, str]]:
        if self.source.found:
            return self.source.found.facts
        facts = [("Archived from" if self.is_archive else "Queue", self.queue)]
        if self.undo_of:
            facts = [("Removed from", self.queue), ("Messages", f"The originals of job {self.undo_of}")]
        groups = self.form.selection.groups
        if self.may_peek and len(groups) <= _LISTED_GROUPS:
            titles = [find_group_title(self._broker.pk, self.vhost, self.queue, key) for key in groups]
            facts += [("Failure group", title or "Unknown group") for title in titles]
        elif groups:
            facts.append(("Selected", format_quantity(len(groups), "failure group")))
        if digests := self.form.selection.digests:
            facts.append(("Selected", format_quantity(len(digests), "message")))
        return facts

    def _get_scan_time(self) -> dt.datetime | None:
        found = self.source.found
        return None if found is None or self.is_archive else datetime_from_ms(found.selected.scanned_ms)

    def _list_selection_labels(self) -> set[str]:
        """Return the facts that say which messages the user chose. The others only describe those messages."""
        labels = {"Failure group", "Message type", "Filter", "Containing", "Search", "Selected", "Messages"}
        return labels | {"Variant"} if self.form.selection.variants else labels

    def _render(self) -> HttpResponse:
        targets = get_replay_target_choices(self._rights)
        self.form.set_target_broker_choices(self._broker, targets.brokers)
        report = self.preview.report if self.preview else DryRun(0, 0)
        facts = self._list_facts()
        saved = saved_header_edits.load_header_edits(self._broker, self.vhost, self.queue)
        context = {
            "broker": self._broker,
            "replay": self,
            "form": self.form,
            "preview": self.preview,
            "facts": facts,
            "selected": [value for label, value in facts if label in self._list_selection_labels()],
            "selection": [(name, value) for name in _SELECTION_PARAMS for value in self._params.getlist(name)],
            "changes": build_message_changes(report, self.form.header_choices, saved),
            "scanned_at": self._get_scan_time(),
            "queues": list_target_queue_names(self._broker.pk, self.vhost, self.queue),
            "vhosts": targets.vhosts,
            "retry_questions": self._list_retry_fields(report),
        }
        status = HTTPStatus.UNPROCESSABLE_ENTITY if self._step == "start" else HTTPStatus.OK
        return render(self._request, "messages/replays/dialog.html", context, status=status)

    def _list_retry_fields(self, report: DryRun) -> list[RetryField]:
        broker = self._target_broker
        return [build_retry_field(self._rights, broker, question, self.form) for question in report.retry_questions]

    def _render_error(self, problem: str) -> HttpResponse:
        return render_action_error(self._request, self.verb, problem, self.back_url)


@require_http_methods(["GET", "POST"])
def replay_dialog(request: HttpRequest, broker_id: int, kind: type[Spec]) -> HttpResponse:
    """Preview the job, and start it once the user confirms that preview. A GET never reads the queue."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    params = _read_params(request)
    vhost = read_param(params, "vhost")
    require_vhost_access(rights, broker, vhost)
    outline = _parse_source_and_target(rights, broker, params, kind)
    access = authorize_replay(get_request_actor(request), outline)
    if not vhost or not params.get("name"):
        raise Http404("This URL names no queue.")
    is_whole_queue = params.keys() & set(_SELECTION_PARAMS) == {"vhost", "name"}
    if (
        request.method == "GET"
        and kind is ReplaySpec
        and is_whole_queue
        and replays_from_archive(broker.pk, vhost, read_param(params, "name"))
    ):
        params["archived"] = "1"
    return _ReplayDialog(request, access, params, outline).respond()


def _read_params(request: HttpRequest) -> QueryDict:
    """Return the dialog's values, changed by the button that the user pressed in the preview."""
    params = (request.POST or request.GET).copy()
    if "gone" in params:
        params["to"] = "queue"
        params["to_queue"] = ""
        params["source_queue"] = read_param(params, "gone")
    if params.get("do") in {"own_queue", "origin"}:
        params["to"] = read_param(params, "do")
    params.pop(read_param(params, "forget"), None)
    return params


def _parse_source_and_target(rights: Rights, broker: Broker, params: QueryDict, kind: type[Spec]) -> JobRequest:
    """Return the part of the request that determines the required permissions. Raises Http404."""
    spec = kind(read_param(params, "vhost"), read_param(params, "name"))
    broker_id = read_param(params, "to_broker").strip()
    target_broker = get_broker_or_404(rights, parse_id(broker_id)) if broker_id and spec.target else broker
    return JobRequest(broker, change_options(spec, target=Target(vhost=parse_target_vhost(params))), target_broker)


_BASE: Final = "brokers/<id:broker_id>/dead-letters"
urlpatterns: list[URLPattern] = [
    path(f"{_BASE}/replay", replay_dialog, {"kind": ReplaySpec}, name="replay_selection"),
    path(f"{_BASE}/archive", replay_dialog, {"kind": ArchiveSpec}, name="archive_selection"),
    path(f"{_BASE}/delete", replay_dialog, {"kind": DeleteSpec}, name="delete_selection"),
]
