"""Parses successive Prometheus responses quickly by reparsing only the values that changed.

Consecutive scrapes usually return the same lines in the same order, with few changed values. The parser finds those
values by comparing the new response with the previous one, byte by byte. If anything else has changed, it parses the
whole response again.

In the benchmark `poll_cpu`, this cuts a poll's CPU time by 25 to 50% if 1% of 10,000 queues change, and saves nothing
if half of them do.
"""

import re
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
from numpy.typing import NDArray

from brokers.core import clock
from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.exposition import ParsedMetric, Samples

# A large broker's queue depths are scraped every 30 seconds, and its more expensive metrics every few minutes.
KEPT_S = 90.0

Places = NDArray[np.int32]
Bytes = NDArray[np.uint8]

_NEWLINE, _SPACE, _COMMENT = 10, 32, 35
# A value that changes length shifts everything after it. With more shifts than this, the whole body is parsed.
_MOVES = 2_000
# A value in the plain form (see `exposition`). Underscores are excluded, since float() accepts 1_000 but the format
# doesn't.
_VALUE = re.compile(rb"[^ \n\t}_]+")


class Labels(list[bytes]):
    """One metric's raw label strings, one per sample. Callers can cache what they compute from them in `memo`."""

    __slots__ = ("memo",)

    def __init__(self, texts: Iterable[bytes]) -> None:
        super().__init__(texts)
        self.memo: object = None


@dataclass(frozen=True, slots=True)
class _LineOffsets:
    """The positions of the lines in a Prometheus response, as arrays with one item per line.

    - `starts` and `ends` are the byte offsets at which the line starts and ends.
    - `values_at` is the byte offset of the line's value, or of the line's end if it has no value.
    - `place` is the index of the line's parsed sample, or -1 if the line wasn't parsed.
    """

    body: Bytes
    starts: Places
    values_at: Places
    ends: Places
    place: Places


class IncrementalParser:
    """A thread-safe Prometheus parser that reparses only what changed since the previous response.

    Callers must not modify the returned lists and arrays, because later results reuse them.
    """

    def __init__(self) -> None:
        self._names: frozenset[str] = frozenset()
        self._layout: _LineOffsets | None = None
        self._metrics: dict[str, Samples] = {}
        self._lock = threading.Lock()

    def parse_samples(self, body: bytes, names: Collection[str]) -> dict[str, Samples]:
        exposition.raise_if_truncated(body)
        metric_names = frozenset(names)
        with self._lock:
            if (
                self._layout is None
                or metric_names != self._names
                or not self._update_changed_values(body, self._layout)
            ):
                read = exposition.parse_metrics(body, names)
                self._names, self._layout = metric_names, _compute_line_offsets(body, read)
                self._metrics = _deduplicate_labels(read)
            return dict(self._metrics)

    def _update_changed_values(self, body: bytes, last: _LineOffsets) -> bool:
        """Update the cached samples' values. If the response differs in more, change nothing and return False."""
        now = _recompute_line_offsets(last, np.frombuffer(body, dtype=np.uint8))
        changed = _find_changed_lines(last, now) if now is not None else None
        if now is None or changed is None:
            return False
        changed = changed[now.place[changed] >= 0]
        begins, ends = now.values_at[changed].tolist(), now.ends[changed].tolist()
        texts = [body[begin:end] for begin, end in zip(begins, ends, strict=True)]
        if not all(map(_VALUE.fullmatch, texts)):
            return False
        try:
            numbers = np.fromiter(map(float, texts), dtype=np.float64, count=len(texts))
        except ValueError:
            return False
        self._layout, self._metrics = now, _replace_values(self._metrics, now.place[changed], numbers)
        return True


class ParsersByUrl:
    """One IncrementalParser per URL. Each holds a large response, so it is evicted after `KEPT_S` without use."""

    def __init__(self) -> None:
        self._by_url: dict[str, tuple[IncrementalParser, float]] = {}
        self._lock = threading.Lock()

    def get_parser(self, url: str) -> IncrementalParser:
        now = clock.monotonic()
        with self._lock:
            self._by_url = {address: kept for address, kept in self._by_url.items() if now - kept[1] <= KEPT_S}
            parser = self._by_url[url][0] if url in self._by_url else IncrementalParser()
            self._by_url[url] = parser, now
        return parser


def _compute_line_offsets(body: bytes, read: Mapping[str, ParsedMetric]) -> _LineOffsets | None:
    """Return the line offsets of a Prometheus response, or None if it has unusual formatting."""
    text = np.frombuffer(body, dtype=np.uint8)
    ends = np.flatnonzero(text == _NEWLINE)
    starts = np.concatenate(([0], ends[:-1] + 1))
    spaces = np.flatnonzero(text == _SPACE)
    # The last space in each line, if it has one.
    last = np.concatenate(([-1], spaces))[np.searchsorted(spaces, ends)]
    has_value = (last >= starts) & (text[starts] != _COMMENT)
    place = np.full(len(ends), -1, dtype=np.int32)
    taken = 0
    if not read:
        return None
    for metric in read.values():
        if metric.runs is None:
            return None
        for begin, end in metric.runs:
            lines = slice(*np.searchsorted(starts, (begin, end)).tolist())
            many = lines.stop - lines.start
            place[lines] = np.arange(taken, taken + many)
            taken += many
    if taken != sum(len(metric.samples[1]) for metric in read.values()):
        return None
    values_at = np.where(has_value, last + 1, ends)
    return _LineOffsets(text, starts.astype(np.int32), values_at.astype(np.int32), ends.astype(np.int32), place)


def _deduplicate_labels(read: Mapping[str, ParsedMetric]) -> dict[str, Samples]:
    """Return the samples by metric name, reusing one list object for all identical label lists."""
    metrics: dict[str, Samples] = {}
    for name, metric in read.items():
        labels, values = metric.samples
        values.setflags(write=False)
        equal = [earlier for earlier, _ in metrics.values() if earlier == labels]
        metrics[name] = equal[0] if equal else Labels(labels), values
    return metrics


def _recompute_line_offsets(last: _LineOffsets, body: Bytes) -> _LineOffsets | None:
    """Derive a response's offsets from the last one's, assuming only values changed. None if the line count differs."""
    if len(body) == len(last.body) and not (body[last.ends] != _NEWLINE).any():
        # There could be extra newlines inside values, but the later byte comparison catches those.
        return _LineOffsets(body, last.starts, last.values_at, last.ends, last.place)
    ends = np.flatnonzero(body == _NEWLINE).astype(np.int32)
    if len(ends) != len(last.ends):
        return None
    starts = np.concatenate((np.zeros(1, dtype=np.int32), ends[:-1] + 1))
    return _LineOffsets(body, starts, last.values_at + (starts - last.starts), ends, last.place)


def _find_changed_lines(last: _LineOffsets, now: _LineOffsets) -> NDArray[np.intp] | None:
    """Return the indexes of the lines whose values changed, or None if the responses differ in more than values."""
    moved = now.starts - last.starts
    edges = np.concatenate(([0], np.flatnonzero(np.diff(moved)) + 1, [len(moved)]))
    fixed = last.values_at == last.ends
    if len(edges) > _MOVES or (now.values_at > now.ends).any() or ((now.values_at == now.ends) != fixed).any():
        return None
    # The line before each shift changed its length, and the last line may have too.
    changed = [edges[1:] - 1]
    for differs in _iter_offsets_of_changed_bytes(last, now, edges):
        lines = np.searchsorted(now.ends, differs)
        if (differs < now.values_at[lines]).any() or (now.body[differs] == _NEWLINE).any():
            return None
        changed.append(lines)
    return np.unique(np.concatenate(changed))


def _iter_offsets_of_changed_bytes(
    last: _LineOffsets, now: _LineOffsets, edges: NDArray[np.intp]
) -> Iterator[NDArray[np.intp]]:
    """Yield the offsets of the bytes that differ between two Prometheus responses.

    When a value changes length, all later lines shift. The responses are therefore compared in chunks, split at the
    line numbers in `edges`. The last value of each chunk is skipped, because the caller always treats it as changed.
    """
    for first, behind in pairwise(edges.tolist()):
        begin, end = int(now.starts[first]), int(now.values_at[behind - 1])
        by = begin - int(last.starts[first])
        differs = now.body[begin:end] != last.body[begin - by : end - by]
        yield np.flatnonzero(differs) + begin


def _replace_values(metrics: Mapping[str, Samples], places: Places, numbers: NDArray[np.float64]) -> dict[str, Samples]:
    """Return a copy of `metrics` in which the values at the indexes `places` are set to `numbers`."""
    changed: dict[str, Samples] = {}
    begin = 0
    for name, (labels, values) in metrics.items():
        end = begin + len(values)
        inside = (places >= begin) & (places < end)
        if inside.any():
            values = values.copy()  # noqa: PLW2901
            values[places[inside] - begin] = numbers[inside]
            values.setflags(write=False)
        changed[name] = labels, values
        begin = end
    return changed
