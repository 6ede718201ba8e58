"""Poll step 2: update the broker's cached capabilities from its responses."""

from brokers.polling.fetching.capability_cache import find_urls_that_reach_wrong_node, update_capabilities_after_poll
from brokers.polling.pacing import reasons
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.poll_context import PollContext
from brokers.polling.steps.fetch import PollResponses

# The management API paths that return counters.
_COUNTED = frozenset({reasons.OVERVIEW, reasons.VHOSTS})


def record_capabilities(poll: PollContext, responses: PollResponses) -> None:
    """Store the updated capabilities in `poll`, and set `poll.counted` to whether all counters were received."""
    check, answers = responses.check, responses.answers
    poll.counted = Tier.COUNTERS in poll.due and answers.asked_counters and not _COUNTED & answers.untold.keys()
    unfit = find_urls_that_reach_wrong_node(check.capabilities, answers.measures)
    poll.capabilities = update_capabilities_after_poll(
        check.capabilities, check.looked_ms, poll.began_ms, answers.nodes, answers.unanswered, answers.untold, unfit
    )
