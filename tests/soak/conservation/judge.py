"""Compares the censuses before and after a replay with what the consumers did in between."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from tests.soak.conservation.application import Activity
from tests.soak.conservation.census import Copy, Stored
from tests.soak.conservation.scenario import EVENTS, MAX_LENGTH, Scenario, Step


@dataclass
class Judge:
    """The evidence about one replay."""

    scenario: Scenario
    step: Step
    before: list[Stored]
    activity: Activity
    after: list[Stored] = field(default_factory=list)
    # Whether a process was killed during or before this replay.
    follows_kill: bool = False
    # Originals that an earlier replay delivered, and that a killed broker may have restored.
    already_sent: frozenset[Stored] = frozenset()
    # The message numbers that an earlier replay still lists as in doubt, because a full queue refused the resend.
    unresolved: frozenset[int] = frozenset()
    # How often the ledgers listed each message number as in doubt.
    in_doubt: Counter[int] = field(default_factory=Counter)
    # New classic dead letters that were gone after the broker's restart, before Warren could reconnect.
    lost_in_crash: Counter[Copy] = field(default_factory=Counter)
    has_warned: bool = False

    def list_faults(self) -> list[str]:
        lost = self._count_missing(self.after)
        unexpected = self.activity.arrived - self._count_allowed_arrivals()
        faults = {
            "lost": lost - self.lost_in_crash,
            "lost by the broker without a warning": Counter() if self.has_warned else self.count_exempt(),
            "delivered to the wrong queue or too often": self._drop_reported(unexpected),
            "deliverable but not delivered": self._count_undelivered(),
            "delivered with another routing key": self._count_wrong_keys(),
            "discarded by a consumer that dispatches on the key": self.activity.discarded,
            "delivered but also kept for the next replay": self._count_sent_and_kept(),
        }
        return [f"{found.total()} {name}: {sorted(found.elements())}" for name, found in faults.items() if found]

    def record_crash(self, recovered: list[Stored]) -> None:
        """Note what the broker itself lost. Only the classic dead letters from this replay can be exempt."""
        for copy, count in (self._count_missing(recovered) & self.activity.failed).items():
            service = self.scenario.get_service(copy[1])
            if self.scenario.dlqs[service.dlq] == "classic" and service.handler != "republish":
                self.lost_in_crash[copy] = count

    def count_exempt(self) -> Counter[Copy]:
        return self._count_missing(self.after) & self.lost_in_crash

    def list_selected(self) -> list[Stored]:
        """Return the messages that the replay covers."""
        place = "here" if self.step.from_archive else "queue"
        return [one for one in self._drop_already_sent(self.before) if (one.dlq, one.place) == (self.step.dlq, place)]

    def list_deliverable(self) -> list[Stored]:
        """Return the messages that Warren has no reason to hold."""
        return [one for one in self._list_routable() if self.step.full not in self._list_reachable_queues(one)]

    def _list_routable(self) -> list[Stored]:
        selected = self.list_selected()
        if self.step.named_queue:
            return [one for one in selected if one.number not in self.unresolved]
        return [one for one in selected if one.owner != self.step.deleted and self._has_clear_source(one)]

    def _has_clear_source(self, message: Stored) -> bool:
        if self.scenario.messages[message.number].inherits:
            return False
        if self.scenario.get_service(message.owner).handler != "republish":
            return True
        # Spring's headers record the exchange and the key, but not the queue.
        return self.step.target == "origin" or len(self.scenario.list_subscribers(message.number)) == 1

    def _list_reachable_queues(self, message: Stored) -> list[str]:
        if self.step.target == "origin":
            return self.scenario.list_subscribers(message.number)
        return [self.step.named_queue or message.owner]

    def _drop_already_sent(self, messages: list[Stored]) -> list[Stored]:
        return [message for message in messages if message not in self.already_sent]

    def _count_by_consumer(self, messages: Iterable[Stored]) -> Counter[Copy]:
        """Count messages by the consumer that has to process them, which a named target replaces."""
        counts: Counter[Copy] = Counter()
        for message in messages:
            if self.step.named_queue and message.dlq == self.step.dlq:
                counts[message.number, self.step.named_queue] += 1
            else:
                counts[message.copy] += 1
        return counts

    def _count_missing(self, census: list[Stored]) -> Counter[Copy]:
        """Count the messages that are neither processed nor stored."""
        owed = self._count_by_consumer(self._drop_already_sent(self.before))
        if not self.follows_kill:
            # An exchange gives other subscribers new copies, which must not get lost either.
            owed += self.activity.arrived - self._count_by_consumer(self.list_selected())
        return owed - self.activity.processed - self._count_by_consumer(census)

    def _count_allowed_arrivals(self) -> Counter[Copy]:
        selected = self.list_selected()
        return Counter((one.number, queue) for one in selected for queue in self._list_reachable_queues(one))

    def _drop_reported(self, duplicates: Counter[Copy]) -> Counter[Copy]:
        if not self.follows_kill:
            return duplicates
        reachable = {(one.number, queue) for one in self.before for queue in self._list_reachable_queues(one)}
        return duplicates - Counter({copy: self.in_doubt[copy[0]] for copy in reachable})

    def _count_undelivered(self) -> Counter[Copy]:
        step = self.step
        deliverable = self.list_deliverable()
        required = self._count_by_consumer(deliverable)
        for message in deliverable:
            # After a retry or a replay through another exchange, either exchange can count as the original one.
            if step.target == "origin" and message.exchange == EVENTS:
                others = set(self._list_reachable_queues(message)) - {message.owner, step.deleted}
                required.update((message.number, queue) for queue in others)
        accepted = sum(count for (_, queue), count in self.activity.arrived.items() if queue == step.full)
        if step.full and accepted < MAX_LENGTH:
            required |= self._count_by_consumer(self._list_routable())
        return required - self.activity.arrived - self._count_twins_set_aside()

    def _count_twins_set_aside(self) -> Counter[Copy]:
        """After a kill, an unsent message can't be told from its restored twin, so it may become a safety copy."""
        counts: Counter[Copy] = Counter()
        if self.follows_kill:
            identical = Counter(message.copy for message in self.before)
            for message in self.after:
                has_twin = identical[message.copy] > 1 or self.scenario.messages[message.number].copies > 1
                if message.place == "copy" and has_twin:
                    counts.update((message.number, queue) for queue in self._list_reachable_queues(message))
        return counts

    def _count_wrong_keys(self) -> Counter[Copy]:
        if self.step.target in {"own_queue", "queue"} and not self.step.keep_routing_key:
            return Counter()
        scenario = self.scenario
        replaced = [one for one in self.before if scenario.replaces_key(scenario.get_service(one.owner))]
        if not self.step.keep_routing_key:
            # An exchange target uses the key of the last failure, which an earlier replay may have replaced.
            replaced += [one for one in self.before if not one.exchange]
        excused = self._count_by_consumer(replaced)
        return Counter(copy for copy in self.activity.with_other_key.elements() if copy not in excused)

    def _count_sent_and_kept(self) -> Counter[Copy]:
        """Count the arrivals that no removed message explains. After a kill, the next replay shows such duplicates."""
        if self.follows_kill:
            return Counter()
        removed = Counter(one.copy for one in self.before if one.place != "copy") + self.activity.failed
        removed.subtract(one.copy for one in self.after if one.place != "copy")
        explained: Counter[Copy] = Counter()
        for message in {one.copy: one for one in self.list_selected()}.values():
            for queue in self._list_reachable_queues(message):
                explained[message.number, queue] += removed[message.copy]
        return (self.activity.arrived & self._count_allowed_arrivals()) - explained
