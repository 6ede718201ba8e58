"""Finds sensitive values in unstructured text, by their pattern or by the field name before them."""

import re
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any, Final

from brokers.messages.content.masking.detectors import Detector
from brokers.messages.content.masking.pairs import is_name_key, is_value_key
from brokers.messages.content.masking.rules import MASK, Rules

type Span = tuple[int, int]

# `name=`, `"name":`, `'name' =>`, PHP's `"name";s:5:`, with the quotes escaped or not. A quoted name can have spaces.
_NAME: Final = re.compile(
    r"""(?<![\w-])((?<=["'])[\w .-]{1,80}+(?=\\{0,8}+["'])|[\w-]{1,80}+)"""
    # A form's `user[name]=` and `name[0]=`.
    r"""(?>(?>\]|%5[Dd]|)(?>\[[0-9]{0,9}+\]|%5[Bb][0-9]{0,9}+%5[Dd]|)(?=[="'\\])|)"""
    r"""\\{0,8}+["']?+(?:;(?:s:[0-9]++|[id]):|;(?=[aO]:)|\s{0,8}+(?:=>|[:=]))\s{0,80}+"""
)
# PostgreSQL's `Key (last_name, tenant_id)=(Smith, 4)`.
_SQL_KEY: Final = re.compile(r"\bKey \(([^=\r\n]{1,500}+)=(?=\()")
_ELEMENT: Final = re.compile(r"<((?:[\w.-]{1,80}+:)?([\w.-]{1,80}+))(\s[^<>]{0,1000}+)?>")
_QUOTE: Final = re.compile(r"""[bu]?(\\{0,8}+["'])""")
_QUOTED: Final = {quote: re.compile(rf"(?:[^{quote}\\]++|\\.?)*+", re.DOTALL) for quote in "\"'"}
_OPENING: Final = re.compile(r"""[\w.$]{0,80}+[{\[(]|[aO]:[0-9][^{]{0,300}+\{""")
_BRACKETS: Final = re.compile(
    r"""[{\[(]|[}\])]|(?<!\\)"(?:[^"\\]++|\\.)*+"?|(?<![\w\\])[bu]?'(?:[^'\\]++|\\.)*+'?""", re.DOTALL
)
# A line such as `Cookie: a=1; b=2`, whose value can contain any separator.
_HEADER_LINE: Final = re.compile(r"""^[ \t]*+([\w-]{1,80}+): ++(?!["'{\[])([^\r\n]++)""", re.MULTILINE)
# A class that is named for a failure, and the start of a sentence. A single word could be the rejected value.
_ERROR_LINE: Final = re.compile(
    r"(?:(?:Invalid|Bad|Missing|Expired|Unknown|Duplicate|Malformed)[A-Z][A-Za-z]++|[A-Z][A-Za-z]+"
    r"(?:Mismatch|Rejected|Refused|Denied|Revoked|Locked|Blocked|Exists|Taken|Unavailable|Fault|Too[A-Z][a-z]++))"
    r": [A-Za-z][a-z]*+ (?:[a-z]++|[0-9]{3})\b"
)
# A separator is part of the value in `ab;cd`, but not in `ab; cd` or `ab;next name=1`.
_UNQUOTED: Final = re.compile(r"""[^,;&)\]}"\r\n]*+(?:[,;&)\]}]++(?![\w .%\[\]-]{0,80}+[=:(])\w[^\s,;&)\]}"]*+)*+""")
_UNTIL_TAG: Final = re.compile(r"[^<\r\n]*+")
_PAIR_NAME: Final = re.compile(r"""\\{0,8}+["']?+([\w./\[\]-][\w ./\[\]-]{0,79}+)""")
_PAIR_BOUNDARY: Final = re.compile(r"[{}<>()]")
_ATTRIBUTE: Final = re.compile(r"""\s([\w:-]{1,80}+)=\\{0,8}+["']([^"'\\]{1,80}+)""")
_MAX_STEPS: Final = 150_000
_CHARACTERS_PER_STEP: Final = 1000


class TooComplexError(Exception):
    """The message would take too long to check for sensitive values, so the caller must hide all of it."""


class WorkBudget:
    """Limits the work of masking one message. Unlike a timeout, it gives the same result on a slow or busy machine."""

    def __init__(self) -> None:
        self._left = _MAX_STEPS

    def spend(self, steps: int = 1, *, characters: int = 0) -> None:
        """Deduct `steps` operations and the cost of scanning `characters` characters. Raises TooComplexError."""
        self._left -= steps + characters // _CHARACTERS_PER_STEP
        if self._left < 0:
            raise TooComplexError


def find_regex_matches(text: str, regex: Any, effort: WorkBudget) -> Iterator[Span]:
    """Yield the start and end of each match of a custom regex. Raises TooComplexError."""
    effort.spend(2)
    for match in regex.finditer(text):
        effort.spend(4)
        yield match.span()


def find_detector_matches(text: str, detector: Detector, effort: WorkBudget) -> Iterator[Span]:
    """Yield a detector's matches that have a valid checksum.

    An invalid match may include a neighboring word or number, so it is retried without its last or first groups.
    """
    position = 0
    while match := detector.pattern.search(text, position):
        start = match.start()
        effort.spend()
        while match and not detector.is_valid(match[0]):
            match = detector.pattern.fullmatch(text, start, start + max(match[0].rfind(" "), 0))
        if match:
            effort.spend(3)
            yield match.span()
        position = match.end() if match else start + 1


def find_sensitive_field_values(text: str, rules: Rules, effort: WorkBudget) -> Iterator[Span]:
    """Yield the spans of sensitive field values in JSON, XML, query strings, logs and so on. Raises TooComplexError."""
    if not rules.may_mask_field_in(text):
        return
    names = set(_NAME.findall(text)) if ":" in text or "=" in text else set()
    effort.spend(2 * len(names))
    if masked := {name for name in names if _is_sensitive_field_name(name, rules)}:
        yield from _find_named_values(text, masked, rules, effort)
        for line in _HEADER_LINE.finditer(text):
            if line[1] in masked and not _is_code_reference(line, rules):
                yield line.span(2)
    if any(map(is_value_key, names)) and any(map(is_name_key, names)):
        yield from _find_sensitive_pair_values(text, rules, effort)
    if ")=(" in text:
        yield from _find_sensitive_sql_keys(text, rules, effort)
    if "<" in text:
        yield from _find_sensitive_xml_elements(text, rules, effort)


def _find_named_values(text: str, masked: set[str], rules: Rules, effort: WorkBudget) -> Iterator[Span]:
    """Find the value after each of the `masked` names, even if the name is inside another value."""
    names = []
    for match in _NAME.finditer(text):
        effort.spend()
        if match[1] in masked and not _is_code_reference(match, rules):
            names.append(match.span())
    unquoted_end = 0
    for (_, start), (next_name, _) in pairwise([*names, (len(text), len(text))]):
        if _QUOTE.match(text, start) or _OPENING.match(text, start):
            span = _find_value_bounds(text, start, effort)
            effort.spend(0, characters=20 * (span[1] - start))
            yield span
            continue
        # In `a=1 b=2`, the first value includes the second. Scanning the rest again for each name would be quadratic.
        if start >= unquoted_end:
            unquoted_end = _find_match_end(_UNQUOTED, text, start)
            if next_name < unquoted_end:
                yield start, unquoted_end
        yield start, min(next_name, unquoted_end)


def _is_sensitive_field_name(name: str, rules: Rules) -> bool:
    # PHP writes `\0` before the name of a private property, and forms write `%5B` before a nested name.
    last_word = name.replace(".", " ").rpartition(" ")[2].lstrip("0").removeprefix("5B").removeprefix("5b")
    return rules.should_mask_field_in_text(name) or (last_word != name and rules.should_mask_field_in_text(last_word))


def _is_code_reference(name: re.Match[str], rules: Rules) -> bool:
    """Return whether a matching name is only a class or host, as in `shop.EmailRejected:` or `//email-api:80`."""
    text, (start, end) = name.string, name.span(1)
    is_class = name[1][0].isupper() and text.endswith((".", "\\", "::", "$"), 0, start)
    is_class = is_class or bool(_ERROR_LINE.match(text, start))
    is_code = is_class or text.startswith("::", end) or text.endswith("//", 0, start)
    return is_code and text.startswith(":", end) and not rules.matches_whole_name(name[1])


def _find_sensitive_pair_values(text: str, rules: Rules, effort: WorkBudget) -> Iterator[Span]:
    """Find the value in `{"name": "password", "value": "…"}` or `<a value="…" key="password">`, in either order."""
    values: list[Span] = []
    is_sensitive, end, masked_end = False, 0, 0
    for match in _NAME.finditer(text):
        effort.spend(2)
        if match.start() < masked_end:
            continue
        if _PAIR_BOUNDARY.search(text, end, match.start()):
            values, is_sensitive = [], False
        end = max(end, match.end())
        if is_value_key(match[1]) or _QUOTE.match(text, match.end()):
            span = _find_value_bounds(text, match.end(), effort)
            effort.spend(characters=10 * (span[1] - span[0]))
            values += [span] if is_value_key(match[1]) else []
            # An object that isn't masked may contain pairs of its own.
            end = max(end, span[1]) if is_sensitive or not _OPENING.match(text, match.end()) else end
        if is_name_key(match[1]) and (name := _PAIR_NAME.match(text, match.end())):
            is_sensitive = is_sensitive or rules.should_mask_field(name[1])
        if is_sensitive and values:
            yield from values
            values, masked_end = [], values[-1][1]


def _find_value_bounds(text: str, start: int, effort: WorkBudget) -> Span:
    """Return the span of the value at `start`. Without its closing quote or bracket, it extends to the text's end."""
    if opening := _QUOTE.match(text, start):
        quote, start = opening[1], opening.end()
        if quote in _QUOTED:
            return start, _find_match_end(_QUOTED[quote], text, start)
        end = start
        while (end := text.find(quote, end)) > 0 and text[end - 1] == "\\":
            effort.spend()
            end += 1
        return start, end if end >= 0 else len(text)
    if opening := _OPENING.match(text, start):
        depth = 0
        for token in _BRACKETS.finditer(text, opening.end() - 1):
            effort.spend()
            depth += (token[0] in "{[(") - (token[0] in "}])")
            if depth == 0:
                return start, token.end()
        return start, len(text)
    return start, _find_match_end(_UNQUOTED, text, start)


def _find_sensitive_sql_keys(text: str, rules: Rules, effort: WorkBudget) -> Iterator[Span]:
    end = 0
    for match in _SQL_KEY.finditer(text):
        columns = re.findall(r"\w+", match[1])
        effort.spend(1 + len(columns))
        if match.start() >= end and any(map(rules.should_mask_field_in_text, columns)):
            start, end = _find_value_bounds(text, match.end(), effort)
            yield start + 1, end - text.endswith(")", start, end)


def _find_sensitive_xml_elements(text: str, rules: Rules, effort: WorkBudget) -> Iterator[Span]:
    end, follows_sensitive_name = 0, False
    for match in _ELEMENT.finditer(text):
        effort.spend(2)
        if match.start() < end:
            continue
        is_named = rules.should_mask_field_in_text(match[2])
        is_pair = (follows_sensitive_name and is_value_key(match[2])) or any(
            is_name_key(key) and rules.should_mask_field(name) for key, name in _ATTRIBUTE.findall(match[3] or "")
        )
        if is_value_key(match[2]):
            follows_sensitive_name = False
        elif is_name_key(match[2]) and (name := _PAIR_NAME.match(text, match.end())):
            follows_sensitive_name = follows_sensitive_name or rules.should_mask_field(name[1])
        if is_named and match[3]:
            yield match.start(3) + 1, match.end(3)
        if (is_named or is_pair) and not match[0].endswith("/>"):
            end = _find_element_end(match, rules, effort)
            yield match.end(), end


def _find_element_end(element: re.Match[str], rules: Rules, effort: WorkBudget) -> int:
    text, start = element.string, element.end()
    position, depth, closing = start, 1, f"</{element[1]}>"
    while (end := text.find(closing, position)) >= 0:
        # An element can contain others with the same name.
        for inner in _ELEMENT.finditer(text, position, end):
            depth += inner[1] == element[1] and not inner[0].endswith("/>")
        position, depth = end + len(closing), depth - 1
        if depth == 0:
            return end
        effort.spend()
    # This is truncated XML, or code in a stack trace, such as `List<EmailMessage>` or `.<SendEmailAsync>d__4`.
    effort.spend(characters=len(text))
    if text.startswith("<") or position > start:
        return len(text)
    before = text[element.start() - 1]
    is_code = (before.isalnum() or before in ".+") and not rules.matches_whole_name(element[2])
    return start if is_code else _find_match_end(_UNTIL_TAG, text, start)


def _find_match_end(pattern: re.Pattern[str], text: str, start: int) -> int:
    match = pattern.match(text, start)
    return match.end() if match else start


def mask_text_ranges(text: str, spans: Iterable[Span]) -> tuple[str, int]:
    """Return the masked text and the number of replacements. Overlapping ranges are merged."""
    parts: list[str] = []
    at = 0
    for start, end in sorted(span for span in spans if span[0] < span[1]):
        if start > at or not parts:
            parts += (text[at:start], MASK)
        at = max(at, end)
    return "".join((*parts, text[at:])), len(parts) // 2
