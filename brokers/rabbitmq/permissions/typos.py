"""Repairs permission regexes that were mistyped or damaged by pasting.

Any character is valid in a name, so a repair is skipped if an existing name shows that the regex is deliberate.
"""

import html
import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache, partial
from typing import Final, NamedTuple
from urllib.parse import unquote

from brokers.rabbitmq.permissions.expression import LONGEST
from brokers.rabbitmq.permissions.reach import TOKEN, NameSet

_QUOTE: Final = "\"'`\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb"
_QUOTED: Final = re.compile(rf"\s*(?:r?\\?[{_QUOTE}]+(.*?)\\?[{_QUOTE}]+,?|\*\*(.+)\*\*)\s*", re.DOTALL)
_QUOTED_LIST: Final = re.compile(
    rf"\[?\s*[{_QUOTE}]([^{_QUOTE}]+(?:[{_QUOTE}]\s*,\s*[{_QUOTE}][^{_QUOTE}]+)+)[{_QUOTE}]\s*]?"
)
_INVISIBLE: Final = dict.fromkeys(map(ord, "\u00ad\u200b\u200c\u200d\u200e\u200f\u202a\u202b\u202c\u2060\ufeff"))
_TYPOGRAPHY: Final = str.maketrans("\u2010\u2011\u2013\u2014\u2212\u02c6\u2217\u00a6", "-----^*|")
_ENTITY: Final = re.compile(r"&(?:amp|lt|gt|quot|apos|nbsp|vert|#\d{2,4}|#x[0-9A-Fa-f]{2,4});")
_LINK: Final = re.compile(r"\[([\w.-]+)]\(https?://[\w.-]+/?\)|<https?://[\w.-]+\|([\w.-]+)>")
# `DOMAIN\\.*` and `DOMAIN\\dave` can be meant to match a backslash.
_DOUBLED: Final = re.compile(r"\\\\(?:\.(?![*+])|[dw](?![a-z])|[|$()-])")
_NAME: Final = r"[\w.:/@-]"
_WILDCARD: Final = re.compile(rf"\^?(?:{_NAME}|[*#])+\$?")


class Certainty(IntEnum):
    """How strongly a regex alone suggests a mistake."""

    # These two are reported only if the repair matches an existing name that the regex doesn't.
    GUESS = 0
    POSSIBLE = 1
    LIKELY = 2
    CERTAIN = 3


class Repair(NamedTuple):
    """A repaired regex, and what was wrong. Each cause completes the sentence "The regex …"."""

    fix: str
    causes: tuple[str, ...]
    certainty: Certainty


@dataclass(frozen=True, slots=True)
class _Step:
    cause: str
    certainty: Certainty
    # Returns the regex unchanged if it doesn't have this mistake.
    repair: Callable[[str], str]


@lru_cache(maxsize=50_000)
def may_have_typo(expression: str) -> bool:
    """Return whether any repair applies to a regex. This is much quicker than `repair_expression`."""
    # In extended mode, whitespace and # have another meaning.
    is_checked = len(expression) <= LONGEST and not re.search(r"\(\?[a-z]*x|\\Q", expression)
    return is_checked and any(step.repair(expression) != expression for step in _STEPS)


def repair_expression(expression: str, names: NameSet) -> Repair | None:
    """Return the regex that was probably meant, or None if the regex looks deliberate."""
    if not may_have_typo(expression):
        return None
    matched = names.find_reach(expression).matched
    text, steps = expression, list[_Step]()
    for step in _STEPS:
        repaired = step.repair(text)
        if repaired == text or _is_deliberate(text, repaired, matched):
            continue
        if step.certainty <= Certainty.POSSIBLE:
            before = names.find_reach(text)
            if not names.find_reach(repaired).matched - before.matched - before.undecided:
                continue
        text = repaired
        steps.append(step)
    # A damaged way to write "nothing" does what it should.
    if not steps or text in {"", "^$"}:
        return None
    return Repair(text, tuple(dict.fromkeys(step.cause for step in steps)), max(step.certainty for step in steps))


def _is_deliberate(before: str, after: str, matched: frozenset[str]) -> bool:
    """Return whether the regex matches a name with one of the characters that a repair would remove."""
    removed = {one for one in Counter(before) - Counter(after) if one.isupper() or not (one.isalnum() or one in ".:-")}
    if "\\" in removed:
        removed |= set("*|")
    return any(not removed.isdisjoint(name) for name in matched)


def _replace_tokens(replacements: dict[str, str], text: str) -> str:
    return "".join(replacements.get(part, part) for part in TOKEN.findall(text))


def _decode_entities(text: str) -> str:
    # A second pass decodes `&amp;quot;`.
    for _ in range(2):
        text = _ENTITY.sub(lambda match: html.unescape(match[0]), text)
    return text


def _decode_url(text: str) -> str:
    return unquote(text) if re.search(r"%(?:5[CE]|7C|2[4A])", text, re.IGNORECASE) else text


def _remove_quotes(text: str) -> str:
    if listed := _QUOTED_LIST.fullmatch(text.strip()):
        return _join_items(re.split(rf"[{_QUOTE}]\s*,\s*[{_QUOTE}]", listed[1]))
    if quoted := _QUOTED.fullmatch(text):
        return quoted[1] or quoted[2] or ""
    return re.sub(rf"\A[{_QUOTE}](?=\^)|(?<=[$*])[{_QUOTE}],?\Z", "", text)


def _remove_slashes(text: str) -> str:
    match = re.fullmatch(r"/(\^.*|.*\$|\.\*)/([gim]{0,3})", text)
    return f"{'(?i)' if 'i' in match[2] else ''}{match[1]}" if match else text


def _remove_whitespace(text: str) -> str:
    """Remove line breaks, and the spaces around anchors and alternatives. Lines become alternatives."""
    if " " not in text and text.isprintable():
        return text
    # Escapes and character classes are matched first, so that they stay.
    stray = r"(\\.|\[(?:[^\]\\]|\\.)*])|(?:\A|(?<=[|($^]))\s+(?![*+?{])|\s+(?=[|^])|(?:[^\S ]|(?<=[*+)]) )\s*\Z"
    text = re.sub(stray, lambda match: match[1] or "", text)
    return _join_items(lines) if len(lines := re.split(r"\s*[\r\n]\s*", text)) > 1 else text


def _halve_backslashes(text: str) -> str:
    while _DOUBLED.search(text) and "\\" not in text.replace("\\\\", ""):
        text = text.replace("\\\\", "\\")
    return text


def _unescape_operators(text: str) -> str:
    # Unescaping the * of `orders\.\*` would only repeat the dot.
    return _replace_tokens({r"\|": "|", r"\*": "*"}, re.sub(r"(?<=\w)\\\.\\\*", r"\\..*", text))


def _split_list(separator: str, text: str) -> str:
    # In an exclusion, a name that the regex doesn't match is no evidence of a mistake.
    if "(?!" in text or "(?<!" in text:
        return text
    kept = r"(\\.|\[(?:[^\]\\]|\\.)*]|\{\d*,\d*})"
    marked = re.sub(rf"{kept}|(?<=[\w$*+)])(?:{separator})(?=[\w^.*(])", lambda match: match[1] or "\0", text)
    if "\0" not in marked:
        return text
    if "(" in marked:
        return marked.replace("\0", "|")
    items = marked.split("\0")
    if items[0].startswith("^") and not any(item.startswith("^") for item in items[1:]):
        # The anchors of `^a,b$` are meant for every item.
        end = "$" if marked.endswith("$") else ""
        return f"^({'|'.join(items).removeprefix('^').removesuffix('$')}){end}"
    return _join_items(items)


def _join_items(items: list[str]) -> str:
    """Return a regex for a list of names, wildcards and regexes."""
    if any(item.startswith("^") for item in items):
        return "|".join(f"^{_convert_item(item)}$" if _is_bare(item) else item for item in items)
    return f"^({'|'.join(map(_convert_item, items))})$"


def _is_bare(item: str) -> bool:
    return bool(_WILDCARD.fullmatch(item)) and "^" not in item and "$" not in item


def _convert_item(item: str) -> str:
    if not _is_bare(item):
        return item
    # `.*` is already a regex, but in `orders.#` the dot separates words.
    parts = {".*": ".*", ".#": r"(\..*)?", ".": r"\.", "*": ".*", "#": ".*"}
    return re.sub(r"\.\*|\.#|[.*#]", lambda match: parts[match[0]], item)


def _convert_wildcards(wildcard: str, text: str) -> str:
    if not (_WILDCARD.fullmatch(text) and re.search(wildcard, text)):
        return text
    return f"^{_convert_item(text.strip('^$'))}$"


def _convert_to_lowercase(text: str) -> str:
    if text.islower() or not re.fullmatch(r"\^[A-Za-z(].*|[\w.-]+", text) or "(?" in text:
        return text
    return "".join(part.lower() if len(part) == 1 else part for part in TOKEN.findall(text))


_CERTAIN, _LIKELY, _POSSIBLE = Certainty.CERTAIN, Certainty.LIKELY, Certainty.POSSIBLE
# From the outermost damage to the innermost.
_STEPS: Final = (
    _Step("contains an invisible character", _CERTAIN, lambda text: text.translate(_INVISIBLE)),
    _Step("contains HTML entities", _CERTAIN, _decode_entities),
    _Step("is URL-encoded", _LIKELY, _decode_url),
    _Step("contains a link", _CERTAIN, partial(_LINK.sub, r"\1\2")),
    _Step("contains typographic characters", _LIKELY, lambda text: text.translate(_TYPOGRAPHY)),
    _Step("includes quotes or Markdown", _CERTAIN, _remove_quotes),
    _Step("contains stray whitespace", _CERTAIN, _remove_whitespace),
    _Step("contains stray whitespace", _LIKELY, partial(re.compile(r"(?<=\w)\s+(?=\)*\$?\Z)").sub, "")),
    _Step("is enclosed in slashes", _CERTAIN, _remove_slashes),
    _Step("is enclosed in slashes", _POSSIBLE, partial(re.compile(r"\A/(.+)/\Z").sub, r"^\1")),
    _Step("has doubled backslashes", _CERTAIN, _halve_backslashes),
    _Step("has doubled backslashes", _POSSIBLE, partial(_replace_tokens, {"\\\\": "\\"})),
    _Step("contains a backspace instead of \\b", _CERTAIN, partial(_replace_tokens, {"\b": r"\b"})),
    _Step("escapes | or *", _LIKELY, _unescape_operators),
    _Step("is a list, but RabbitMQ expects one regular expression", _LIKELY, partial(_split_list, "[,;]")),
    # EasyNetQ's names contain ", ".
    _Step("is a list, but RabbitMQ expects one regular expression", _POSSIBLE, partial(_split_list, " ?[,;] +| +")),
    _Step("uses # as a wildcard", _LIKELY, partial(_convert_wildcards, r"(?:\A\^?|\.)#(?:\.|\$?\Z)")),
    _Step("uses * as a wildcard", _CERTAIN, partial(_convert_wildcards, r"\A\^?\*")),
    _Step("uses * as a wildcard", _POSSIBLE, partial(_convert_wildcards, r"[^.]\*[^$]")),
    _Step("has the wrong case", Certainty.GUESS, _convert_to_lowercase),
)
