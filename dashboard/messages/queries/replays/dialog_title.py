"""The one sentence in which the replay dialog says what will happen."""

from typing import Final

from brokers.core.text.formats import isolate_bidi_text
from brokers.messages.ledger.spec import Target
from dashboard.messages.queries.replays.dry_run import Amount, DryRunSummary

_NAMED_QUEUES: Final = 2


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
