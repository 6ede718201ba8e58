"""Decides whether a replay with no options was right, from what the handler and the broker saw."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field

from tests.soak.default_replay.seeds import WORK, Scenario

_LEAST_FAILURES_TO_PAUSE = 10


@dataclass
class Observed:
    """What happened to the messages, by number. Only `state` is Warren's own claim."""

    state: str = ""
    # The messages whose original route also reached another queue.
    shared: set[int] = field(default_factory=set)
    handled: Counter[int] = field(default_factory=Counter)
    failed_again: set[int] = field(default_factory=set)
    # Why the handler dropped a message. This explains a loss, and doesn't excuse it.
    errors: dict[int, str] = field(default_factory=dict)
    # In the dead-letter queue or the archive, without and with a replay's headers.
    unsent: Counter[int] = field(default_factory=Counter)
    returned: Counter[int] = field(default_factory=Counter)
    undo_copies_without_expiry: set[int] = field(default_factory=set)
    # How many messages each other queue got.
    copies: Counter[str] = field(default_factory=Counter)

    def count_instances(self, number: int) -> int:
        return self.handled[number] + self.unsent[number] + self.returned[number]


def list_faults(scenario: Scenario, observed: Observed) -> list[str]:
    numbers = defaultdict(list)
    for number in range(scenario.total):
        if fault := _find_message_fault(scenario, observed, number):
            numbers[fault].append(number)
    faults = [f"{len(found)} {fault}: {found}" for fault, found in numbers.items()]
    faults += [f"{count} copied to {queue}" for queue, count in observed.copies.items() if count]
    if observed.state == "paused" and not _may_pause(scenario, observed):
        faults.append("paused without a reason")
    if observed.state not in {"done", "paused"}:
        faults.append(f"the job is {observed.state}")
    return faults


def _find_message_fault(scenario: Scenario, observed: Observed, number: int) -> str:
    instances = observed.count_instances(number)
    if instances > 1:
        return "duplicated"
    if not instances and not _has_lasting_copy(scenario, observed, number):
        return f"lost ({observed.errors.get(number, 'dropped by the broker')})"
    if observed.unsent[number] and observed.state == "done" and not _may_hold(scenario, observed, number):
        return "held without a reason"
    if scenario.is_dlq_unbound and number < scenario.count and not observed.unsent[number]:
        return "sent to a target that has no consumers and drops its rejections"
    # A consumer's own retries can also fill the queue.
    has_retried = observed.failed_again and scenario.consumer.retry != "reject" and scenario.target.max_length
    if observed.returned[number] and number not in observed.failed_again and not has_retried:
        return "expired in the target or overflowed it"
    return ""


def _has_lasting_copy(scenario: Scenario, observed: Observed, number: int) -> bool:
    # The application fails its messages with basic.get, so Warren has never seen a consumer that is stopped.
    are_permissions_unknown = not scenario.is_administrator or scenario.consumer.state == "stopped"
    return are_permissions_unknown and number in observed.undo_copies_without_expiry


def _may_hold(scenario: Scenario, observed: Observed, number: int) -> bool:
    consumer = scenario.consumer
    needs_own_route = number in observed.shared or scenario.exchange_type == "headers"
    loses_retries = consumer.may_write(scenario.exchange) and not consumer.may_write(f"warren.replay.{WORK}")
    return scenario.is_administrator and needs_own_route and loses_retries


def _may_pause(scenario: Scenario, observed: Observed) -> bool:
    if scenario.consumer.state != "stopped":
        return len(observed.failed_again) >= _LEAST_FAILURES_TO_PAUSE
    target = scenario.target
    lacks_room = target.max_length is not None and scenario.total > target.max_length
    return bool(lacks_room or target.ttl_ms or target.expires_ms or scenario.is_dlq_unbound)
