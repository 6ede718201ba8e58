"""The Prometheus text format, read fast.

The fast path finds each metric's lines by leaps (see exposition_runs) and takes label text and value apart with one
compiled expression; where a line is not written in the plain form that exporters use, that metric's lines are read one
by one.
For every well-formed body this gives the same samples as prometheus_client's own parser (property tests hold that).

Measured on 2 busy cores: 10,000 queues × 12 metrics (12 MB) 57 ms; prometheus_client about 2 s.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from brokers.rabbitmq import exposition_runs

# Of one metric: label text as it stands between the braces, and values, in the same order.
Samples: TypeAlias = tuple[list[bytes], NDArray[np.float64]]

_LABEL = re.compile(rb'\s*([a-zA-Z_][a-zA-Z0-9_]*)\s*=\s*"((?:[^"\\]|\\.)*)"\s*(?:,|\Z)', re.DOTALL)
_ESCAPE = re.compile(rb'\\([\\n"])')
_ESCAPED = {b"\\": b"\\", b"n": b"\n", b'"': b'"'}
# What stands between names in RabbitMQ's own labels, in its order; see `labels`.
_MARKS = (b'",exchange="', b'",queue="')
# A line may begin with white space, or carry its name inside the braces: neither is what exporters write.
_ODD_STARTS = (b"\n ", b"\n\t", b"\n\r", b"\n{", b"\n\x0b", b"\n\x0c")


class ExpositionError(ValueError):
    """The text is not a Prometheus exposition."""


class TruncatedExpositionError(ExpositionError):
    """The text ends in the middle: samples at its end may be missing or wrong, so none is taken."""


def samples(body: bytes, names: Collection[str]) -> dict[str, Samples]:
    """Return the samples of the wanted metrics; a name that does not occur is not in the answer.

    Raises TruncatedExpositionError where the last line is not ended. Lines that no parser accepts (3.10 writes names
    with quotes as they are) keep their label text, see `labels`; without a number at their end they are left out.
    Timestamps are ignored.
    """
    check_complete(body)
    return {name: taken.samples for name, taken in read(body, names).items()}


@dataclass(frozen=True, slots=True)
class ParsedMetric:
    """A metric's samples. `runs`: where its lines stand, of which each is a sample in the plain form; None: not known.

    A run begins at the first byte of its first line and ends behind the last line's end.
    """

    samples: Samples
    runs: list[tuple[int, int]] | None


def read(body: bytes, names: Collection[str]) -> dict[str, ParsedMetric]:
    """Return what `samples` does of a body that is whole, and where it stands."""
    text = b"\n" + body
    runs_by_name = exposition_runs.runs(text)
    if runs_by_name is None and any(odd in text for odd in _ODD_STARTS):
        text = _straightened(text)
    metrics: dict[str, ParsedMetric] = {}
    for name in names:
        runs = None if runs_by_name is None else runs_by_name.get(name.encode(), [])
        block = _block(text, name.encode()) if runs is None else exposition_runs.block(text, runs)
        if len(block) > 1:
            taken, plain = _take(block, name.encode())
            if taken[0]:
                metrics[name] = ParsedMetric(taken, runs if plain else None)
    return metrics


def labels(raw: bytes, *, escaped: bool = True) -> dict[str, str]:
    """Return labels by name from the text between the braces; text that is not UTF-8, and NUL, is replaced by U+FFFD.

    RabbitMQ 3.10 writes names as they are, quotes and backslashes included [measured]; `escaped` False reads it so,
    cutting at the marks between vhost, exchange and queue. Text that is not well-formed is read that way in either
    case. Empty where nothing can be made of it.
    """
    pairs = _strict_labels(raw) if escaped else None
    if pairs is None:
        pairs = _plain_labels(raw)
    return {name.decode("ascii", "replace"): _text(value) for name, value in pairs}


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace").replace("\0", "\ufffd")


def check_complete(body: bytes) -> None:
    """Raise TruncatedExpositionError where a body is cut off."""
    if not body.endswith(b"\n"):
        raise TruncatedExpositionError("The Prometheus response ends in the middle of a line.")


def _block(text: bytes, name: bytes) -> bytes:
    """Return the part of the text from the first to the last line that begins with the name.

    The lines of one metric stand together, so this spares the expression all others.
    """
    start = _first(text, name)
    if start < 0:
        return b""
    last = max(text.rfind(b"\n" + name + end) for end in (b"{", b" ", b"\t"))
    return text[start : text.index(b"\n", last + 1) + 1]


def _first(text: bytes, name: bytes) -> int:
    starts = [text.find(b"\n" + name + end) for end in (b"{", b" ", b"\t")]
    return min((start for start in starts if start >= 0), default=-1)


def _take(block: bytes, name: bytes) -> tuple[Samples, bool]:
    """Return the samples of a metric's lines, and whether each line is one in the plain form."""
    plain = _plain_pattern(name).findall(block)
    alone = len(plain) == block.count(b"\n") - 1
    if alone or len(plain) == sum(block.count(b"\n" + name + end) for end in (b"{", b" ", b"\t")):
        raw = [sample[0] for sample in plain]
        try:
            return (raw, _numbers([sample[1] for sample in plain])), alone
        except ValueError:
            pass  # some value is no number: line by line
    return _take_slowly(block, name), False


def _numbers(values: list[bytes]) -> NDArray[np.float64]:
    if b"_" in b"".join(values):
        raise ValueError("Python takes 1_000 for a number, the format does not")
    return np.fromiter(map(float, values), dtype=np.float64, count=len(values))


def _take_slowly(block: bytes, name: bytes) -> Samples:
    raw: list[bytes] = []
    values: list[float] = []
    for line in _line_pattern(name).findall(block):
        taken = _line(line, name)
        if taken is not None:
            raw.append(taken[0])
            values.append(taken[1])
    return raw, np.array(values, dtype=np.float64)


def _line(line: bytes, name: bytes) -> tuple[bytes, float] | None:
    """Return (label text, value) of one line that begins with the name."""
    rest = line[len(name) :].strip()
    if not rest.startswith(b"{"):
        value = _first_number(rest)
        return None if value is None else (b"", value)
    end = _closing(rest)
    if end > 0:
        value = _first_number(rest[end + 1 :])
        if value is not None:
            return rest[1:end], value
    # Not well-formed: the last brace that a number follows.
    head, _, tail = rest.rpartition(b"}")
    value = _first_number(tail)
    return None if value is None or not head else (head[1:], value)


def _closing(text: bytes) -> int:
    """Return the index of the brace that closes the labels, -1 where quotes don't pair."""
    match = _BRACES.match(text)
    return match.end() - 1 if match else -1


_BRACES = re.compile(rb'\{(?:[^"}]|"(?:[^"\\]|\\.)*")*\}', re.DOTALL)


def _first_number(text: bytes) -> float | None:
    """Return the value, which a timestamp may follow."""
    words = text.split()
    if not words or b"_" in words[0]:
        return None
    try:
        return float(words[0])
    except ValueError:
        return None


def _straightened(text: bytes) -> bytes:
    """Return the text with names at the beginning of their lines, where they are not."""
    lines = [line.strip() for line in text.split(b"\n")]
    straight = [_name_in_front(line) if line.startswith(b"{") else line for line in lines]
    return b"\n" + b"\n".join(straight) + b"\n"


def _name_in_front(line: bytes) -> bytes:
    end = _closing(line)
    if end < 0:
        return line
    inside = _QUOTED_NAME.match(line[1:end])
    if inside is None:
        return line
    return inside[1] + b"{" + line[1:end][inside.end() :] + b"}" + line[end + 1 :]


_QUOTED_NAME = re.compile(rb'\s*"([a-zA-Z_:][a-zA-Z0-9_:]*)"\s*(?:,|\Z)')


@lru_cache(maxsize=512)
def _plain_pattern(name: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"\n" + re.escape(name) + rb"(?:\{([^\n]*)\})? ([^ \n\t}]+)(?=\n)")


@lru_cache(maxsize=512)
def _line_pattern(name: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"(?<=\n)" + re.escape(name) + rb"[ \t{][^\n]*(?=\n)")


def _strict_labels(raw: bytes) -> list[tuple[bytes, bytes]] | None:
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


def _plain_labels(raw: bytes) -> list[tuple[bytes, bytes]]:
    """Cut at the marks that stand between names. A name that holds such a mark itself can't be told apart."""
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
