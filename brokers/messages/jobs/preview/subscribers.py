"""Warns if a replay would give one queue the messages that failed in several subscribers."""

from collections import defaultdict
from collections.abc import Iterable

from brokers.messages.content.reading import ContentReader
from brokers.messages.content.source.finder import Source, SourceFinder
from brokers.messages.sending.preparing.dry_run_report import Risk, RiskCode
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import get_text_property

_DETAIL = "It may process some twice, while another subscriber gets none. Replay one failure group at a time."
_MAX_WARNINGS = 3


class SubscriberCheck:
    def __init__(self, sources: SourceFinder, reader: ContentReader) -> None:
        self._sources = sources
        self._reader = reader
        # The source queues or listeners whose messages each queue would get.
        self._subscribers: defaultdict[str, set[str]] = defaultdict(set)
        self._seen: set[int] = set()
        self._with_twins: set[str] = set()

    def add(self, message: Delivery, source: Source, queues: Iterable[str]) -> None:
        if source.origin is None or not self._sources.has_failed(source.origin):
            return
        route = source.origin.route
        subscriber = source.queue or self._reader.read(message).listener
        # One listener can serve several queues, and some libraries name neither.
        is_fanned_out = not source.queue and len(self._sources.paths.find_receivers(route)) > 1
        for queue in queues:
            if self._sources.target_paths.is_dead_letter_queue(queue):
                continue
            if subscriber:
                self._subscribers[queue].add(subscriber)
            if is_fanned_out:
                event = hash((queue, route, get_text_property(message.properties, "message_id"), message.body))
                if event in self._seen:
                    self._with_twins.add(queue)
                self._seen.add(event)

    def list_risks(self) -> list[Risk]:
        mixed = {queue for queue, names in self._subscribers.items() if len(names) > 1}
        risks = [
            Risk(RiskCode.MIXED_SUBSCRIBERS, f"{queue} would get the messages of several subscribers", _DETAIL)
            for queue in sorted(mixed)
        ]
        detail = "They may be the copies of different subscribers. Select one copy of each for each subscriber’s queue."
        risks += [
            Risk(RiskCode.MIXED_SUBSCRIBERS, f"{queue} would get equal messages more than once", detail)
            for queue in sorted(self._with_twins - mixed)
        ]
        return risks[:_MAX_WARNINGS]
