"""The form that starts a replay."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from django import forms
from django.http import QueryDict

from brokers.messages.replay.spec import DEFAULT_BACKLOG, FAILURE_PERCENT, MessageSelection
from brokers.nul_characters import remove_nul_characters
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox, Name, Number, Text, WholeNumber
from dashboard.messages.actions.replay_request import (
    INVALID_RATE_DETAIL,
    LONGEST_NAME,
    LONGEST_TEXT,
    MOST_A_SECOND,
    Away,
    ReplayRequest,
)

_MOST_MESSAGES: Final = 10_000
_TARGETS: Final = frozenset({"own_queue", "origin", "queue", "exchange", "inbox", "nowhere"})
_FILTERS: Final = ("reason", "routing_key", "source_queue", "header", "text")
# The values of a form that the user hasn't submitted yet.
PROTECTION: Final = {"pause_on_failures": "on", "limit_backlog": "on"}


def _build_name_field(label: str, hint: str = "", **attrs: str) -> Name:
    return Name(label, hint, attrs={"maxlength": LONGEST_NAME, **attrs})


def _build_count_field(label: str, hint: str) -> WholeNumber:
    errors = dict.fromkeys(("invalid", "min_value", "max_value"), "Enter a whole number of 1 or more.")
    return WholeNumber(label, hint, min_value=1, max_value=2**53, error_messages=errors)


class ReplayForm(Form):
    """The form for starting a replay.

    Pass the request data through `parse_replay_params` first. Some inputs are written directly in the template: the
    radio buttons for the target, and the hidden inputs that list the selected messages.
    """

    vhost = Name(widget=forms.HiddenInput)
    queue = Name(widget=forms.HiddenInput)
    inbox = Text(widget=forms.HiddenInput)  # if set, replay the queue's archived messages
    first = _build_count_field("Maximum messages", "Oldest first. Leave blank for all.")
    reason = _build_name_field(
        "Dead-letter reason", "rejected, expired, maxlen or delivery_limit", placeholder="rejected"
    )
    routing_key = _build_name_field("Routing key")
    source_queue = _build_name_field("Source queue", list="queues")
    header = _build_name_field("Header")
    header_value = Name("Header value", attrs={"maxlength": 1000})
    text = Name("Text in body or headers", max_length=LONGEST_TEXT)
    to_queue = _build_name_field("Queue", list="queues")
    to_exchange = _build_name_field("Exchange", "Leave blank for the default exchange, which routes by queue name.")
    key = _build_name_field("Routing key", "Leave blank to keep each message's routing key.")
    to_broker = Text("Broker", widget=forms.Select)
    to_vhost = _build_name_field("Vhost", "Leave blank for the same vhost.", list="vhosts")
    canary = _build_count_field(
        "Test batch (optional)", "Warren sends this many messages first, then pauses until you choose to continue."
    )
    rate = Number(
        "Rate limit",
        "Messages per second. Leave blank for no limit.",
        implied_unit="/s",
        error_messages={"invalid": INVALID_RATE_DETAIL},
    )
    stop_after = _build_count_field(
        "Failure limit",
        "The replay stops when the number of failed deliveries reaches this limit. Leave blank for no limit.",
    )
    pause_on_failures = Checkbox(f"Pause if {FAILURE_PERCENT}% of the messages fail again")
    limit_backlog = Checkbox(f"Keep pace with the consumers: at most {DEFAULT_BACKLOG} replayed messages waiting")
    often = Checkbox(
        "Include messages already replayed 3 times",
        "By default, Warren skips messages that keep failing after a replay.",
    )

    def set_target_broker_choices(self, broker: Broker, brokers: Iterable[tuple[str, str]]) -> None:
        """Set the choices of the target broker dropdown.

        `broker` is the broker that the messages come from. `brokers` lists the possible targets as (ID, name) pairs.
        """
        self.fields["to_vhost"].widget.attrs["placeholder"] = self["vhost"].value()
        others = [(key, name) for key, name in brokers if key != str(broker.pk)]
        self.fields["to_broker"].widget = forms.Select(choices=[("", f"{broker.name} (same broker)"), *others])

    @property
    def has_content_filters(self) -> bool:
        """Whether messages are selected by their content."""
        return any(self[name].value() for name in _FILTERS)

    @property
    def hidden_and_non_field_errors(self) -> list[str]:
        """The errors of hidden fields, plus the non-field errors."""
        return [
            str(error)
            for errors in (*(field.errors for field in self.hidden_fields()), self.non_field_errors())
            for error in errors
        ]

    def clean(self) -> None:
        """Validate the target queue, the header filter, the rate and the IDs of the selected messages."""
        values = self.cleaned_data
        if self.data["to"] == "queue" and not values["to_queue"]:
            self.add_error("to_queue", "Enter a queue name.")
        if values["header_value"] and not values["header"]:
            self.add_error("header", "Enter a header name.")
        if values.get("rate") is not None and not 0 < values["rate"] <= MOST_A_SECOND:
            self.add_error("rate", INVALID_RATE_DETAIL)
        if not all(re.fullmatch("[0-9a-f]{32}", digest) for digest in self.data["digests"]):
            self.add_error(None, "These messages can no longer be identified. Select them again.")

    def to_replay_request(self, to_broker: Broker | None) -> ReplayRequest:
        """Return the replay request for a valid form."""
        values, to = self.cleaned_data, self.data["to"]
        away: Away = to if to in {"inbox", "nowhere"} else ""
        return ReplayRequest(
            vhost=values["vhost"],
            queue=values["queue"],
            to_queue=values["to_queue"] if to == "queue" else None,
            to_exchange=values["to_exchange"] if to == "exchange" else None,
            to_own_queue=to == "own_queue",
            away=away,
            key=(values["key"] or None) if to == "exchange" else None,
            to_vhost=None if away else values["to_vhost"] or None,
            to_broker=None if away else to_broker,
            first=values["first"],
            rate=values["rate"],
            canary=0 if away else values["canary"] or 0,
            stop_after=values["stop_after"],
            select=MessageSelection(
                digests=self.data["digests"],
                groups=self.data["groups"],
                headers={values["header"]: values["header_value"]} if values["header"] else {},
                routing_key=values["routing_key"],
                reason=values["reason"],
                source_queue=values["source_queue"],
                text=values["text"],
            ),
            from_archive=bool(values["inbox"]),
            often=values["often"],
            pause_on_failures=values["pause_on_failures"] and not away,
            max_backlog=DEFAULT_BACKLOG if values["limit_backlog"] and not away else None,
        )


def parse_replay_params(query: QueryDict) -> dict[str, Any]:
    """Convert POST data or query parameters to values for the replay form."""
    return {name: remove_nul_characters(query.get(name, "")) for name in ReplayForm.base_fields} | {
        **({} if "do" in query or "gone" in query else PROTECTION),
        "to": query["to"] if query.get("to") in _TARGETS else "own_queue",
        "groups": tuple(query.getlist("group")[:_MOST_MESSAGES]),
        "digests": tuple(query.getlist("digest")[:_MOST_MESSAGES]),
    }


def parse_replay_rate(text: str) -> float | None:
    """Parse the message rate that the user entered when resuming a replay.

    Return None if the text is blank. Raises ActionRefusedError if it is invalid.
    """
    try:
        rate: float | None = ReplayForm.base_fields["rate"].clean(text)
    except forms.ValidationError as error:
        raise ActionRefusedError(error.messages[0]) from None
    return rate
