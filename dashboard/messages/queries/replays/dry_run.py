"""A compact summary of a dry run, stored with its replay, and the dialog's title and button for it."""

import re
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from brokers.core.text import formats
from brokers.core.text.formats import isolate_bidi_text
from brokers.core.text.wording import format_quantity
from brokers.core.units.plurals import pluralize
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.reading import ContentReader
from brokers.messages.ledger.spec import Target
from brokers.messages.reading.queues.unacked import describe_unacked_messages
from brokers.messages.sending.preparing.dry_run_report import DryRun, Duplicates, HeldBackCount

# The maximum number of routes, keys and reasons listed. The rest are only counted.
_NAMED = 6
_HEADERS_NAMED = 3
_NAMED_QUEUES: Final = 2
_UNROUTABLE_KEY = re.compile(r"\A(No queue .*?\bkey ).*", re.DOTALL)


class Way(msgspec.Struct, frozen=True):
    """The route of `count` messages. `keys` has their first few routing keys, and `more_keys` counts the others."""

    exchange: str
    keys: tuple[str, ...]
    more_keys: int
    queues: tuple[str, ...]
    count: int


class Amount(msgspec.Struct, frozen=True):
    """The number of messages that a job would handle, or an upper bound."""

    count: int
    is_exact: bool

    def __str__(self) -> str:
        messages = format_quantity(self.count, "message")
        return messages if self.is_exact else f"up to {messages}"

    def label_start_button(self, verb: str, *, canary: int = 0) -> str:
        """Return the label of the button that starts the job, or "" if the job would do nothing."""
        if not self.count:
            return ""
        if 0 < canary < self.count:
            return f"{verb} the first {formats.format_count(canary)}"
        return f"{verb} {self}"


class DryRunSummary(msgspec.Struct, frozen=True):
    """`go` counts the messages that would be sent, and `stay` the skipped ones. `ways` lists the main routes."""

    at_ms: int
    total: int
    examined: int
    go: int
    stay: int
    why: str = ""
    ways: tuple[Way, ...] = ()
    others: int = 0
    stays: tuple[HeldBackCount, ...] = ()
    left_off: tuple[str, ...] = ()
    lost_if_rejected: str = ""
    full: tuple[str, ...] = ()
    duplicates: tuple[Duplicates, ...] = ()
    died_in: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    held_by_consumers: int = 0
    stopped_early: str = ""
    last_name_rule: int = 0

    @property
    def unacked_messages_note(self) -> str:
        return describe_unacked_messages(self.held_by_consumers)

    @property
    def has_read_all_messages(self) -> bool:
        return 0 < self.examined >= self.total or self.total == 0

    @property
    def removed_headers_text(self) -> str:
        named, more = self.left_off[:_HEADERS_NAMED], len(self.left_off) - _HEADERS_NAMED
        if more <= 0:
            return ", ".join(named)
        return f"{', '.join(named)} and {more} more {pluralize('header', more)}"

    @property
    def queues(self) -> tuple[str, ...]:
        """The distinct target queues of the listed routes."""
        return tuple(dict.fromkeys(queue for way in self.ways for queue in way.queues))

    def without_target_names(self) -> DryRunSummary:
        """Return a copy with counts but no names, for users who may not see where the replay sends messages."""
        stays = tuple(HeldBackCount("", stay.count) for stay in self.stays)
        return DryRunSummary(
            self.at_ms,
            self.total,
            self.examined,
            self.go,
            self.stay,
            stays=stays,
            left_off=self.left_off,
            held_by_consumers=self.held_by_consumers,
        )

    def with_masked_routing_keys(self, reader: ContentReader) -> DryRunSummary:
        """Also mask the routing keys in the explanations for skipped messages."""
        ways, stays, mask = self.ways, self.stays, reader.mask_text
        if reader.has_field_rule_newer_than(self.last_name_rule):
            ways = tuple(
                msgspec.structs.replace(way, keys=tuple(key and MASK for key in way.keys)) if way.exchange else way
                for way in ways
            )
            stays = tuple(HeldBackCount(_UNROUTABLE_KEY.sub(rf"\1{MASK}.", stay.reason), stay.count) for stay in stays)
        return msgspec.structs.replace(
            self,
            ways=tuple(msgspec.structs.replace(way, keys=tuple(map(mask, way.keys))) for way in ways),
            stays=tuple(HeldBackCount(mask(stay.reason), stay.count) for stay in stays),
        )

    @property
    def keys(self) -> tuple[str, ...]:
        """The distinct routing keys of the listed routes."""
        return tuple(dict.fromkeys(key for way in self.ways for key in way.keys))

    def estimate_amount(self, *, first: int | None = None, ticked: int | None = None) -> Amount:
        """Return how many messages the job would handle.

        `ticked` is the number of messages that the user selected individually. It is 0 if the user chose messages with
        a filter, and None if the user chose the whole queue.
        """
        most = min(self.total, first or self.total, ticked or self.total)
        # The unread part of the queue may contain more matches.
        if self.examined >= (most if ticked is None else self.total) or self.go + self.stay >= most:
            return Amount(self.go, is_exact=True)
        return Amount(most, is_exact=False)


def summarize_dry_run(dry_run: DryRun, at_ms: int, *, first: int | None = None) -> DryRunSummary:
    """Summarize a dry run. Pass `first` if the replay is limited to the first N messages in the queue."""
    together: defaultdict[tuple[str, tuple[str, ...]], dict[str, int]] = defaultdict(dict)
    for way in dry_run.go:
        together[way.exchange, way.queues][way.routing_key] = way.count
    ways = [
        Way(exchange, tuple(keys)[:_NAMED], max(0, len(keys) - _NAMED), queues, sum(keys.values()))
        for (exchange, queues), keys in together.items()
    ]
    ways.sort(key=lambda way: -way.count)
    stay = sum(entry.count for entry in dry_run.stay)
    return DryRunSummary(
        at_ms=at_ms,
        total=dry_run.total if first is None else min(first, dry_run.total),
        examined=dry_run.examined,
        go=max(0, dry_run.chosen - stay),
        stay=stay,
        why=dry_run.why,
        ways=tuple(ways[:_NAMED]),
        others=sum(way.count for way in ways[_NAMED:]),
        stays=dry_run.stay[:_NAMED],
        left_off=dry_run.left_off,
        lost_if_rejected=dry_run.lost_if_rejected,
        full=dry_run.full,
        duplicates=dry_run.duplicates[:_NAMED],
        died_in=tuple(name for name in dry_run.died_in if any(name in way.queues for way in dry_run.go))[:_NAMED],
        gone=dry_run.gone[:_NAMED],
        held_by_consumers=dry_run.held_by_consumers,
        stopped_early=dry_run.stopped_early,
        last_name_rule=dry_run.last_name_rule,
    )


def load_stored_dry_run_summary(progress: Mapping[str, Any]) -> DryRunSummary | None:
    """Return the dry run summary stored in a job's progress, or None if there was no dry run."""
    stored = progress.get("dry_run")
    return None if stored is None else msgspec.convert(stored, DryRunSummary)


def build_dialog_title(verb: str, amount: Amount, target: Target | None, summary: DryRunSummary) -> str:
    """For example, `Replay 208 messages to billing.charge?`."""
    if target is None:
        return f"{verb} {amount}?"
    return f"{verb} {amount} to {_describe_target(amount, target, summary)}?"


def _describe_target(amount: Amount, target: Target, summary: DryRunSummary) -> str:
    if target.kind == "queue":
        return isolate_bidi_text(target.queue)
    # Unread messages may be routed to other queues.
    knows_all_queues = amount.is_exact and not summary.others and all(way.queues for way in summary.ways)
    if knows_all_queues and len(summary.queues) > _NAMED_QUEUES:
        return f"{len(summary.queues)} queues"
    if knows_all_queues and summary.queues:
        return " and ".join(map(isolate_bidi_text, summary.queues))
    if target.kind == "exchange":
        return f"exchange {isolate_bidi_text(target.exchange)}" if target.exchange else "the default exchange"
    return "the source queue" if target.kind == "own_queue" else "the original exchange"
