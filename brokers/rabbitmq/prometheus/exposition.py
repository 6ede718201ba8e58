"""A fast parser for the Prometheus text format.

It parses a 12 MB response in 57 ms, while prometheus_client needs about 2 s. The speed comes from matching all of a
metric's lines with a single regular expression. Metrics with unusual formatting fall back to line-by-line parsing.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from brokers.core.nul_characters import replace_nul_characters
from brokers.rabbitmq.prometheus import exposition_runs

# One metric's raw label strings (the text between the braces) and values, in the same order.
type Samples = tuple[list[bytes], NDArray[np.float64]]

_LABEL = re.compile(rb'\s*([a-zA-Z_][a-zA-Z0-9_]*)\s*=\s*"((?:[^"\\]|\\.)*)"\s*(?:,|\Z)', re.DOTALL)
_ESCAPE = re.compile(rb'\\([\\n"])')
_ESCAPED = {b"\\": b"\\", b"n": b"\n", b'"': b'"'}
# The separators between RabbitMQ's own labels, in the order that it writes them.
_MARKS = (b'",exchange="', b'",queue="')
# The format allows a line to start with whitespace or to have its name inside the braces, but exporters do neither.
_ODD_STARTS = (b"\n ", b"\n\t", b"\n\r", b"\n{", b"\n\x0b", b"\n\x0c")


class TruncatedExpositionError(ValueError):
    """A Prometheus response was cut off in the middle of a line, so its samples can't be trusted."""


def parse_samples(body: bytes, names: Collection[str]) -> dict[str, Samples]:
    """Parse a Prometheus response, and return the samples of each requested metric that it contains.

    Timestamps are ignored, and lines without a numeric value are skipped. Lines with malformed labels are accepted,
    because RabbitMQ 3.10 doesn't escape quotes in label values.

    Raises TruncatedExpositionError if the last line is incomplete.
    """
    raise_if_truncated(body)
    return {name: taken.samples for name, taken in parse_metrics(body, names).items()}


@dataclass(frozen=True, slots=True)
class ParsedMetric:
    """A metric's samples, and the position of its lines in the Prometheus response.

    `runs` holds the (start, end) byte offsets of each block of consecutive lines, including the block's final newline.
    `runs` is None if the positions are unknown or a line has unusual formatting.
    """

    samples: Samples
    runs: list[tuple[int, int]] | None


def parse_metrics(body: bytes, names: Collection[str]) -> dict[str, ParsedMetric]:
    """Parse a Prometheus response, and return the samples and line positions of each requested metric."""
    text = b"\n" + body
    runs_by_name = exposition_runs.find_byte_ranges_by_metric(text)
    if runs_by_name is None and any(odd in text for odd in _ODD_STARTS):
        text = _normalize_lines(text)
    metrics: dict[str, ParsedMetric] = {}
    for name in names:
        runs = None if runs_by_name is None else runs_by_name.get(name.encode(), [])
        if runs is None:
            block = _find_metric_block(text, name.encode())
        else:
            block = exposition_runs.extract_metric_lines(text, runs)
        if len(block) > 1:
            taken, plain = _parse_metric_block(block, name.encode())
            if taken[0]:
                metrics[name] = ParsedMetric(taken, runs if plain else None)
    return metrics


def parse_labels(raw: bytes, *, escaped: bool = True) -> dict[str, str]:
    """Parse a Prometheus sample's labels into a dict. Return an empty dict if they can't be parsed.

    Pass `escaped=False` for RabbitMQ 3.10, which doesn't escape quotes or backslashes in label values. Invalid UTF-8
    and NUL characters are replaced with U+FFFD.
    """
    pairs = _parse_escaped_labels(raw) if escaped else None
    if pairs is None:
        pairs = _parse_unescaped_labels(raw)
    return {name.decode("ascii", "replace"): _decode_label_value(value) for name, value in pairs}


def _decode_label_value(value: bytes) -> str:
    return replace_nul_characters(value.decode("utf-8", "replace"))


def raise_if_truncated(body: bytes) -> None:
    if not body.endswith(b"\n"):
        raise TruncatedExpositionError("The Prometheus response ends in the middle of a line.")


def _find_metric_block(text: bytes, name: bytes) -> bytes:
    """Return the slice of a Prometheus response from a metric's first line to its last line."""
    start = _find_offset_of_first_sample(text, name)
    if start < 0:
        return b""
    last = max(text.rfind(b"\n" + name + end) for end in (b"{", b" ", b"\t"))
    return text[start : text.index(b"\n", last + 1) + 1]


def _find_offset_of_first_sample(text: bytes, name: bytes) -> int:
    starts = [text.find(b"\n" + name + end) for end in (b"{", b" ", b"\t")]
    return min((start for start in starts if start >= 0), default=-1)


def _parse_metric_block(block: bytes, name: bytes) -> tuple[Samples, bool]:
    """Return a metric's samples, and whether all of its lines have the standard `name{labels} value` form."""
    plain = _compile_standard_sample_regex(name).findall(block)
    alone = len(plain) == block.count(b"\n") - 1
    if alone or len(plain) == sum(block.count(b"\n" + name + end) for end in (b"{", b" ", b"\t")):
        raw = [sample[0] for sample in plain]
        try:
            return (raw, _parse_numbers([sample[1] for sample in plain])), alone
        except ValueError:
            pass  # a value isn't a number, so parse line by line
    return _parse_block_line_by_line(block, name), False


def _parse_numbers(values: list[bytes]) -> NDArray[np.float64]:
    if b"_" in b"".join(values):
        raise ValueError("Python takes 1_000 for a number, the format does not")
    return np.fromiter(map(float, values), dtype=np.float64, count=len(values))


def _parse_block_line_by_line(block: bytes, name: bytes) -> Samples:
    raw: list[bytes] = []
    values: list[float] = []
    for line in _compile_metric_line_regex(name).findall(block):
        taken = _parse_line(line, name)
        if taken is not None:
            raw.append(taken[0])
            values.append(taken[1])
    return raw, np.array(values, dtype=np.float64)


def _parse_line(line: bytes, name: bytes) -> tuple[bytes, float] | None:
    """Return the label text and value of a sample line, or None if it has no valid value."""
    rest = line[len(name) :].strip()
    if not rest.startswith(b"{"):
        value = _parse_sample_value(rest)
        return None if value is None else (b"", value)
    end = _find_closing_brace(rest)
    if end > 0:
        value = _parse_sample_value(rest[end + 1 :])
        if value is not None:
            return rest[1:end], value
    # The line is malformed, so split it at the last closing brace.
    head, _, tail = rest.rpartition(b"}")
    value = _parse_sample_value(tail)
    return None if value is None or not head else (head[1:], value)


def _find_closing_brace(text: bytes) -> int:
    """Return the index of the brace that closes the labels, or -1 if the quotes are unbalanced."""
    match = _BRACES.match(text)
    return match.end() - 1 if match else -1


_BRACES = re.compile(rb'\{(?:[^"}]|"(?:[^"\\]|\\.)*")*\}', re.DOTALL)


def _parse_sample_value(text: bytes) -> float | None:
    """Parse a sample's value, ignoring any timestamp after it."""
    words = text.split()
    if not words or b"_" in words[0]:
        return None
    try:
        return float(words[0])
    except ValueError:
        return None


def _normalize_lines(text: bytes) -> bytes:
    """Rewrite a Prometheus response so that every sample line starts with its metric name."""
    lines = [line.strip() for line in text.split(b"\n")]
    straight = [_move_metric_name_to_line_start(line) if line.startswith(b"{") else line for line in lines]
    return b"\n" + b"\n".join(straight) + b"\n"


def _move_metric_name_to_line_start(line: bytes) -> bytes:
    end = _find_closing_brace(line)
    if end < 0:
        return line
    inside = _QUOTED_NAME.match(line[1:end])
    if inside is None:
        return line
    return inside[1] + b"{" + line[1:end][inside.end() :] + b"}" + line[end + 1 :]


_QUOTED_NAME = re.compile(rb'\s*"([a-zA-Z_:][a-zA-Z0-9_:]*)"\s*(?:,|\Z)')


@lru_cache(maxsize=512)
def _compile_standard_sample_regex(name: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"\n" + re.escape(name) + rb"(?:\{([^\n]*)\})? ([^ \n\t}]+)(?=\n)")


@lru_cache(maxsize=512)
def _compile_metric_line_regex(name: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"(?<=\n)" + re.escape(name) + rb"[ \t{][^\n]*(?=\n)")


def _parse_escaped_labels(raw: bytes) -> list[tuple[bytes, bytes]] | None:
    pairs: list[tuple[bytes, bytes]] = []
    position = 0
    end = len(raw)
    while position < end:
        match = _LABEL.match(raw, position)
        if match is None:
            return pairs if not raw[position:].strip(b" \t,") else None
        value = match[2]
        if b"\\" in value:
            value = _ESCAPE.sub(lambda escape: _ESCAPED[escape[1]], value)
        pairs.append((match[1], value))
        position = match.end()
    return pairs


def _parse_unescaped_labels(raw: bytes) -> list[tuple[bytes, bytes]]:
    """Parse Prometheus labels whose values may contain unescaped quotes.

    The text is split at the label names that RabbitMQ uses, such as `queue=`. The result can be wrong if a value itself
    contains one of these names.
    """
    text = raw.strip().rstrip(b",")
    if not text.startswith(b'vhost="') or not text.endswith(b'"'):
        return []
    rest = text[len(b'vhost="') : -1]
    pairs: list[tuple[bytes, bytes]] = []
    name = b"vhost"
    for mark in _MARKS:
        before, separator, after = rest.partition(mark)
        if separator:
            pairs.append((name, before))
            name, rest = mark[2:-2], after
    pairs.append((name, rest))
    return pairs
