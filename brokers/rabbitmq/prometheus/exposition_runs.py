"""Locates each metric's lines in a Prometheus response with an exponential search.

A metric's lines are normally consecutive, so only a few positions need checking. Searching the whole text for each name
makes parsing a 12 MB response two to four times slower.
"""

import re

# The offsets of the newline before a run of lines and of the newline that ends the run.
Run = tuple[int, int]

_NAME = re.compile(rb"[a-zA-Z_:][a-zA-Z0-9_:]*(?=[{ \t])")
_AFTER = (b"{", b" ", b"\t")
_NEWLINE, _COMMENT = 10, 35
_LEAP = 512
# If metrics are interleaved, as the parts of a histogram are, a text up to this size is scanned line by line.
_BY_LINE = 1_000_000
_LINE = re.compile(rb"(?<=\n)(?:([a-zA-Z_:][a-zA-Z0-9_:]*)(?=[{ \t])|#)?[^\n]*\n")


def find_byte_ranges_by_metric(text: bytes) -> dict[bytes, list[Run]] | None:
    """Return the byte ranges of each metric's sample lines in a Prometheus response.

    `text` must start and end with a newline. Return None if a sample line doesn't start with a metric name, or if the
    response is over 1 MB and the lines of different metrics are interleaved.
    """
    by_name: dict[bytes, list[Run]] = {}
    position, last = 0, len(text) - 1
    while position < last:
        first = text[position + 1]
        if first == _NEWLINE:
            position += 1
            continue
        if first == _COMMENT:
            position = text.index(b"\n", position + 1)
            continue
        match = _NAME.match(text, position + 1)
        if match is None:
            return None
        name = match[0]
        end = _find_end_of_metric_lines(text, position, name, last)
        if not _has_only_one_metric(text, position, end, name):
            return _find_byte_ranges_line_by_line(text) if len(text) <= _BY_LINE else None
        by_name.setdefault(name, []).append((position, end))
        position = end
    return by_name


def _find_byte_ranges_line_by_line(text: bytes) -> dict[bytes, list[Run]] | None:
    by_name: dict[bytes, list[Run]] = {}
    for line in _LINE.finditer(text, 1):
        name = line[1]
        if name is not None:
            by_name.setdefault(name, []).append((line.start() - 1, line.end() - 1))
        elif text[line.start()] not in (_NEWLINE, _COMMENT):
            return None
    return by_name


def extract_metric_lines(text: bytes, metric_runs: list[Run]) -> bytes:
    """Return the lines at the given byte ranges of a Prometheus response, with a leading newline."""
    if len(metric_runs) == 1:
        start, end = metric_runs[0]
        return text[start : end + 1]
    return b"".join(text[start:end] for start, end in metric_runs) + b"\n"


def _find_end_of_metric_lines(text: bytes, start: int, name: bytes, last: int) -> int:
    """Return the offset of the end of a block of consecutive lines that belong to the named metric."""
    low, leap = start, _LEAP
    while (ahead := text.find(b"\n", low + leap)) >= 0 and ahead < last and _is_metric_line(text, ahead, name):
        low, leap = ahead, leap * 2
    while leap >= _LEAP:
        ahead = text.find(b"\n", low + leap)
        if 0 <= ahead < last and _is_metric_line(text, ahead, name):
            low = ahead
        else:
            leap //= 2
    while True:
        ahead = text.index(b"\n", low + 1)
        if ahead >= last or not _is_metric_line(text, ahead, name):
            return ahead
        low = ahead


def _has_only_one_metric(text: bytes, start: int, end: int, name: bytes) -> bool:
    left = text.count(b"\n", start, end)
    if left == 1:
        return True
    for after in _AFTER:
        left -= text.count(b"\n" + name + after, start, end)
        if left == 0:
            return True
    return False


def _is_metric_line(text: bytes, line: int, name: bytes) -> bool:
    """Return whether the line after the newline at offset `line` belongs to the named metric."""
    after = line + 1 + len(name)
    return text.startswith(name, line + 1) and text[after : after + 1] in _AFTER
