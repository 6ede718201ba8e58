"""Describes what a tap shows, what it can't see, and its remaining risks."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from brokers.core.text.formats import escape_bidi_controls
from brokers.core.text.wording import join_names
from brokers.core.units.plurals import pluralize
from brokers.messages.tap.bindings import BindingCopy, Skipped, SkipReason
from brokers.messages.tap.source import TapSource


@dataclass(frozen=True, slots=True)
class TapPlan:
    can_start: bool
    summary: str
    blind_spots: tuple[str, ...] = ()
    risks: tuple[str, ...] = ()
    omits_risky_routes: bool = False

    @property
    def refusal(self) -> str:
        return " Not shown: ".join((self.summary, *self.blind_spots))


def build_plan(source: TapSource, forbidden: Collection[BindingCopy] = ()) -> TapPlan:
    """`forbidden` has the copies that the broker refused."""
    if source.is_stream:
        return TapPlan(True, "Warren reads new messages from the stream by offset. Other consumers are not affected.")
    selection = source.selection
    copies = [copy for copy in selection.copies if copy not in forbidden]
    refused = [Skipped(SkipReason.FORBIDDEN, one.exchange, one.key) for one in selection.copies if one in forbidden]
    blind_spots = tuple(_describe_blind_spots(source, (*selection.skipped, *refused)))
    omits_risky = any(one.reason in {SkipReason.ALTERNATE, SkipReason.TEMPORARY} for one in selection.skipped)
    if not copies:
        summary = f"This {source.target.kind} has no binding that a tap can copy{' safely' if omits_risky else ''}."
        return TapPlan(False, summary, blind_spots, omits_risky_routes=omits_risky)
    summary = f"A tap (a temporary queue) gets a copy of each message routed through {_join_bindings(copies)}."
    return TapPlan(True, summary, blind_spots, tuple(_describe_risks(source)), omits_risky)


def _describe_blind_spots(source: TapSource, skipped: Collection[Skipped]) -> Iterator[str]:
    for reason in SkipReason:
        if bindings := [one for one in skipped if one.reason is reason]:
            yield f"Messages through {_join_bindings(bindings)}. {reason}"
    if source.target.kind == "queue":
        yield "Messages sent straight to the queue: through the default exchange, by a shovel or by a replay."
    else:
        yield "Messages that match no binding. They are still returned, dropped or sent to the alternate exchange."
    if source.interrupted:
        names = escape_bidi_controls(join_names(sorted(source.interrupted)))
        yield f"Several seconds of messages through {names}, while a queue, exchange or binding was being deleted."
    if source.policy_warning:
        yield source.policy_warning


def _describe_risks(source: TapSource) -> Iterator[str]:
    yield (
        "Stop the tap before a deploy. If anyone deletes a binding or its queue, messages that only that binding "
        f"matched go to the tap for about {source.check_interval_s:.1f} s, instead of being returned or sent to an "
        "alternate exchange. Warren keeps them in the archive, up to a limit. They are lost without notice if the "
        "binding is back within that time, or if Warren is killed or hangs."
    )
    yield "If Warren is killed, publishers can get a few nacks for messages that did reach their queues."
    if source.is_cluster:
        yield (
            "If the tap’s node fails, every tapped message can be nacked or stay unconfirmed until Warren has removed "
            "the tap through another node."
        )
    yield "RabbitMQ may refuse to import definitions that it exported during a tap. Warren’s import accepts them."
    yield "The copies can slow a busy broker. The tap also uses a connection, an exchange and a queue."


def _join_bindings(bindings: Iterable[BindingCopy | Skipped]) -> str:
    keys: dict[str, dict[str, None]] = {}
    for binding in bindings:
        keys.setdefault(binding.exchange, {})[binding.key] = None
    names = []
    for exchange, found in keys.items():
        listed = join_names([key or "“”" for key in found], 3)
        names.append(f"{exchange} ({pluralize('key', len(found))} {listed})" if any(found) else exchange)
    return escape_bidi_controls(f"{pluralize('exchange', len(names))} {join_names(names)}")
