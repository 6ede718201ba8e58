"""Second step: what the answers say of what the broker can be asked."""

from __future__ import annotations

from brokers.collect.asking.capability_cache import after_answers, astray
from brokers.collect.pacing import reasons
from brokers.collect.pacing.poll_schedule import Tier
from brokers.collect.poll_context import PollContext
from brokers.collect.steps.ask import Responses

# Calls of the management API that count.
_COUNTED = frozenset({reasons.OVERVIEW, reasons.VHOSTS})


def learn(tick: PollContext, responses: Responses) -> None:
    """Note in `tick` what is known of the broker from now on, and whether all was counted."""
    check, answers = responses.check, responses.answers
    tick.counted = Tier.COUNTERS in tick.due and answers.asked_counters and not _COUNTED & answers.untold.keys()
    unfit = astray(check.capabilities, answers.measures)
    tick.capabilities = after_answers(
        check.capabilities, check.looked_ms, tick.began_ms, answers.nodes, answers.unanswered, answers.untold, unfit
    )
