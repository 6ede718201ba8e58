"""The form that starts a replay."""

import re
from collections.abc import Iterable
from typing import Final

from django import forms
from django.http import QueryDict

from brokers.core.nul_characters import remove_nul_characters
from brokers.messages.ledger.spec import (
    FAILURE_PERCENT,
    HOLD_AFTER,
    HOLD_NONE,
    HeaderAction,
    MessageSelection,
    ReplaySpec,
    RetryAnswer,
    Spec,
    Target,
    change_options,
)
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox, Choice, Name, Number, Text, WholeNumber
from dashboard.messages.actions.replay_request import (
    DEFAULTS,
    LONGEST_NAME,
    LONGEST_TEXT,
    MAX_RATE,
    UNDO_ONLY,
    HeaderChoice,
    InvalidReplayError,
)
from dashboard.messages.queries.replays.header_paths import HEADER_FIELD_PREFIX, parse_header_field_name
from dashboard.messages.queries.selected import is_archive_requested, parse_message_selection, read_param

_HEADER_EDITS_TO_SAVE: Final[dict[str, HeaderAction]] = {"save_reset": "reset", "save_remove": "remove"}
_HEADER_EDITS: Final[dict[str, HeaderChoice]] = {
    "keep": "keep",
    "reset": "reset",
    "remove": "remove",
    **_HEADER_EDITS_TO_SAVE,
}
_INVALID_RATE: Final = f"The rate must be more than 0 and at most {MAX_RATE:,} messages per second."
_TARGETS: Final = (
    ("own_queue", "Source queue"),
    ("origin", "Original exchange"),
    ("queue", "Another queue"),
    ("exchange", "Another exchange"),
)
_FILTERS: Final = ("reason", "routing_key", "source_queue", "header", "header_value", "text")
_MORE_OPTIONS: Final = (*_FILTERS, "first", "rate", "canary", "stop_after", "often")
_TARGET_FIELDS: Final = ("to_queue", "to_exchange", "key", "to_broker", "to_vhost")
_RETRIES_FIELD: Final = re.compile(r"retries\.((?:(?!00)[0-9a-f]{2}){1,255})")
_RETRY_ANSWERS: Final[dict[str, RetryAnswer]] = {"yes": "yes", "no": "no"}
_CHECKBOXES: Final = {
    "keep_routing_key": DEFAULTS.target.keep_routing_key,
    "pause_on_failures": DEFAULTS.pause_on_failures,
    "limit_backlog": DEFAULTS.max_backlog is not None,
}


def _validate_rate(rate: float) -> None:
    if not 0 < rate <= MAX_RATE:
        raise forms.ValidationError(_INVALID_RATE)


def build_name_field(label: str, hint: str = "", **attrs: str) -> Name:
    return Name(label, hint, attrs={"maxlength": LONGEST_NAME, **attrs})


def _build_count_field(label: str, hint: str) -> WholeNumber:
    errors = dict.fromkeys(("invalid", "min_value", "max_value"), "Enter a whole number of 1 or more.")
    return WholeNumber(label, hint, min_value=1, max_value=2**53, error_messages=errors)


class ReplayForm(Form):
    """The replay dialog's form. It is always bound, because the dialog previews its defaults too."""

    to = Choice("Send to", choices=_TARGETS)
    keep_routing_key = Checkbox("Keep the routing key")
    include_unscanned = Checkbox("Include messages that Warren hasn’t peeked at, without a preview")
    first = _build_count_field("Maximum messages", "Oldest first.")
    reason = build_name_field("Dead-letter reason", "rejected, expired, maxlen or delivery_limit")
    routing_key = build_name_field("Original routing key", "The exact key, without wildcards.")
    source_queue = build_name_field("Failed in queue", list="queues")
    header = build_name_field("Header")
    header_value = Name("Header value", attrs={"maxlength": 1000})
    text = Name("Text in body or headers", max_length=LONGEST_TEXT)
    to_queue = build_name_field("Queue", list="queues")
    to_exchange = build_name_field("Exchange", "Leave blank for the default exchange, which routes by queue name.")
    key = build_name_field("Routing key", "Leave blank to keep each message's routing key.")
    to_broker = Text("Target broker", widget=forms.Select)
    to_vhost = build_name_field("Target vhost", list="vhosts")
    canary = _build_count_field("Pause after", "Send this many messages, then wait for you.")
    rate = Number(
        "Rate limit",
        "Messages per second.",
        implied_unit="/s",
        error_messages={"invalid": _INVALID_RATE},
        validators=[_validate_rate],
    )
    stop_after = _build_count_field("Failure limit", "Stop after this many failed deliveries.")
    pause_on_failures = Checkbox(f"Pause if {FAILURE_PERCENT}% of the messages fail again")
    limit_backlog = Checkbox(f"Keep pace with the consumers: at most {DEFAULTS.max_backlog} replayed messages waiting")
    skip_undo = Checkbox("Don’t keep the originals for undo")
    undo_of = _build_count_field("Job", "")
    often = Checkbox("Include messages already replayed 3 times")

    def __init__(self, params: QueryDict, kind: type[Spec] = ReplaySpec, *, has_source_queue: bool = True) -> None:
        self._params = params
        self._kind = kind
        self.selection = parse_message_selection(params)
        self.is_submitted = "submitted" in params
        self.targets = _TARGETS if has_source_queue else _TARGETS[1:]
        data = {name: remove_nul_characters(str(value)) for name, value in params.items()}
        if data.get("to") not in dict(self.targets):
            data["to"] = DEFAULTS.target.kind if has_source_queue else "queue"
        if not self.is_submitted:
            data = {name: "on" for name, is_on in _CHECKBOXES.items() if is_on} | data
        super().__init__(data)

    def set_target_broker_choices(self, broker: Broker, brokers: Iterable[tuple[str, str]]) -> None:
        """`broker` is the source broker. `brokers` lists the possible targets as (ID, name) pairs."""
        self.fields["to_vhost"].widget.attrs["placeholder"] = self.data["vhost"]
        others = [(key, name) for key, name in brokers if key != str(broker.pk)]
        self.fields["to_broker"].widget = forms.Select(choices=[("", f"{broker.name} (same broker)"), *others])

    @property
    def target_kind(self) -> str:
        return str(self.data["to"]) if self._kind is ReplaySpec else ""

    @property
    def has_target_error(self) -> bool:
        lacks_queue = self.target_kind == "queue" and not self.data.get("to_queue")
        return lacks_queue or any(name in self.errors for name in _TARGET_FIELDS)

    @property
    def has_filters(self) -> bool:
        return any(self[name].value() for name in _FILTERS)

    @property
    def uses_more_options(self) -> bool:
        # "Replay again" inherits this option, which every replay of a group sets.
        inherited = "often" if self.data.get("undo_of") else ""
        return any(self[name].value() for name in _MORE_OPTIONS if name != inherited)

    @property
    def header_choices(self) -> dict[str, str]:
        """The selected option for each header that the user has changed, by path."""
        return {
            parse_header_field_name(name): value
            for name, value in self.data.items()
            if name.startswith(HEADER_FIELD_PREFIX) and value in _HEADER_EDITS and self._kind is ReplaySpec
        }

    @property
    def header_edits(self) -> dict[str, HeaderChoice]:
        return {path: _HEADER_EDITS[choice] for path, choice in self.header_choices.items()}

    @property
    def header_edits_to_save(self) -> dict[str, HeaderAction]:
        choices = self.header_choices.items()
        return {path: _HEADER_EDITS_TO_SAVE[choice] for path, choice in choices if choice in _HEADER_EDITS_TO_SAVE}

    @property
    def retry_answers(self) -> dict[str, RetryAnswer]:
        """Whether each queue's consumer retries by publishing."""
        return {
            bytes.fromhex(match[1]).decode(errors="replace"): _RETRY_ANSWERS[value]
            for name, value in self.data.items()
            if (match := _RETRIES_FIELD.fullmatch(name)) and value in _RETRY_ANSWERS
        }

    def clean(self) -> None:
        values = self.cleaned_data
        if values["header_value"] and not values["header"]:
            self.add_error("header", "Enter a header name.")
        if not all(re.fullmatch("[0-9a-f]{32}", digest) for digest in self.selection.digests):
            self.add_error(None, "These messages can no longer be identified. Select them again.")

    def to_spec(self) -> Spec:
        """Return the job for a valid form, without the options that its kind lacks. Raises InvalidReplayError."""
        values = self.cleaned_data
        from_archive = is_archive_requested(self._params) or values["undo_of"] is not None
        if values["undo_of"] is not None and self._kind is not ReplaySpec:
            raise InvalidReplayError(UNDO_ONLY)
        if from_archive and self._kind.archives:
            raise InvalidReplayError("These messages are already in the archive.")
        return change_options(
            self._kind(read_param(self._params, "vhost"), read_param(self._params, "name")),
            from_archive=from_archive,
            undo_of=values["undo_of"],
            keeps_undo=not values["skip_undo"],
            first=values["first"],
            rate=values["rate"],
            select=MessageSelection(
                digests=self.selection.digests,
                groups=self.selection.groups,
                headers={values["header"]: values["header_value"]} if values["header"] else {},
                routing_key=values["routing_key"],
                reason=values["reason"],
                source_queue=values["source_queue"],
                text=values["text"],
            ),
            target=self._build_target(),
            canary=(values["canary"] or 0) if self._kind is ReplaySpec else 0,
            stop_after=values["stop_after"],
            hold_after=HOLD_NONE if values["often"] else HOLD_AFTER,
            pause_on_failures=values["pause_on_failures"],
            allow_policy=DEFAULTS.allow_policy,
            max_backlog=DEFAULTS.max_backlog if values["limit_backlog"] else None,
            retry_answers=self.retry_answers,
        )

    def _build_target(self) -> Target:
        values = self.cleaned_data
        vhost = parse_target_vhost(self._params)
        if values["to"] == "exchange":
            return Target("exchange", exchange=values["to_exchange"], key=values["key"] or None, vhost=vhost)
        if values["to"] == "origin":
            return Target("origin", vhost=vhost)
        queue = values["to_queue"] if values["to"] == "queue" else ""
        return Target(values["to"], queue, vhost=vhost, keep_routing_key=values["keep_routing_key"])


def parse_target_vhost(params: QueryDict) -> str | None:
    """Return the target vhost, or None for the source vhost. The rest of the form may be invalid."""
    return remove_nul_characters(str(params.get("to_vhost", ""))) or None


def parse_replay_rate(text: str) -> float | None:
    """Return None if the text is blank. Raises ActionRefusedError if it is invalid."""
    try:
        rate: float | None = ReplayForm.base_fields["rate"].clean(text)
    except forms.ValidationError as error:
        raise ActionRefusedError(error.messages[0]) from None
    return rate
