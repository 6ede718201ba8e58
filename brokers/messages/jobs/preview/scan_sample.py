"""Samples the messages that a user selected in a scan, for a replay's preview."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import SelectedMessages
from brokers.messages.jobs.sources.stored_source import build_delivery
from brokers.messages.models import Scan
from brokers.rabbitmq.amqp.channel import Delivery

SAMPLE_SIZE: Final = 2000


@dataclass(frozen=True)
class ScanSelectionSummary:
    scan: Scan
    selected: SelectedMessages

    @cached_property
    def digests(self) -> tuple[bytes, ...]:
        return tuple(self.selected.digests)

    def iter_sample(self, skipped: Counter[bytes]) -> Iterator[tuple[Delivery, int]]:
        """Yield messages of every failure group and route, each with the number of messages that it stands for.

        `skipped` counts the messages to leave out, by digest. Raises ScanUnavailableError.
        """
        to_skip = skipped.copy()
        rows = []
        for row, digest in zip(self.selected.rows.tolist(), self.digests, strict=True):
            if to_skip[digest]:
                to_skip[digest] -= 1
            else:
                rows.append(row)
        weights = self._choose_rows(rows)
        chosen = sorted(weights)
        for row, stored in zip(chosen, iter_messages(self.scan, self.selected.index, chosen), strict=True):
            if stored.has_content:
                yield build_delivery(stored.raw), weights[row]

    def _choose_rows(self, rows: list[int]) -> dict[int, int]:
        classes = self._classify(rows, ["group", "route", "replays"])
        if len(classes) > SAMPLE_SIZE:
            classes = self._classify(rows, ["group", "replays"])
        step = -(-len(rows) // SAMPLE_SIZE)
        weights = {}
        for members in classes:
            for number, start in enumerate(range(0, len(members), step)):
                run = members[start : start + step]
                # Vary the position, because fanned-out copies alternate in a shared queue.
                weights[run[number % len(run)]] = len(run)
        return weights

    def _classify(self, rows: list[int], columns: list[str]) -> list[list[int]]:
        classes = defaultdict(list)
        for row, key in zip(rows, self.selected.index.records[columns][rows].tolist(), strict=True):
            classes[key].append(row)
        return list(classes.values())
