"""Matches field names against the patterns of field name rules."""

import fnmatch
import re
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

_PUNCTUATION: Final = re.compile(r"[\s_.-]+")
# An acronym with an optional plural, a word in any script, or a number.
_WORD: Final = re.compile(r"[A-Z]++s?(?![^\W\dA-Z_])|[A-Z]+(?=[A-Z])|[A-Z]?[^\W\dA-Z_]+|\d+")
# `passwordhash` has no word boundaries. Shorter patterns occur by chance, as `secret` does in `secretary`.
_MIN_UNDELIMITED: Final = 8
# These words make a name describe a value or the code that handles it, as in `has_password_hash` or `token_type`.
_DESCRIBING_PREFIXES: Final = frozenset({"is", "has", "should", "max", "min", "num", "total"})
_DESCRIBING_SUFFIX: Final = re.compile(
    r"ids?|type|kind|status|state|count|length|size|limit|usage|used|version|format|algorithm|method|policy|provider"
    r"|template|campaign|channel|queue|model|consent|preferences?|attempts|at|in|out|time|timestamp|ttl|timeout"
    r"|expiry|expires|expiration|expired|enabled|disabled|required|verified|confirmed|valid|invalid|missing|found"
    r"|sent|failed|bounced|requested|changed|created|updated|exception|errors?|failure"
    r"|service|handler|consumer|worker|job|task|event|command|controller"
)
_NOT_ALPHANUMERIC: Final = bytes(byte for byte in range(128) if not chr(byte).isalnum())
_KEY_PART: Final = re.compile(r"[^.\[\]]+")
MAX_NAME: Final = 256
_TOKEN_COUNT: Final = re.compile(r"(?:input|output|prompt|completion|cached|reasoning)tokens$")


def normalize_field_name(name: str) -> str:
    """Lowercase a field name and remove its separators, so that `card_number` equals `cardNumber`."""
    return _PUNCTUATION.sub("", name).lower()


def split_words(name: str) -> list[str]:
    """Return the lowercase words of a name in any case style."""
    return [word.lower() for word in _WORD.findall(name.lower() if name.isupper() else name)]


def split_flattened_key(key: str) -> list[str]:
    """Return the parts of a key such as `customer.email` or `customer[email]`, or [] for an ordinary key."""
    return _KEY_PART.findall(key, 0, MAX_NAME) if "." in key or "[" in key else []


class NamePatterns:
    """The patterns of all field name rules. A pattern in double quotes matches only whole names."""

    def __init__(self, patterns: Sequence[str]) -> None:
        globs = [normalize_field_name(pattern) for pattern in patterns]
        whole = {glob.strip('"') for glob in globs}
        suffixes = {glob for glob in whole if glob.startswith("*") and glob[1:].isalnum()}
        self._suffixes = tuple(glob[1:] for glob in suffixes)
        self._whole = re.compile("|".join(map(fnmatch.translate, whole - suffixes)) or "(?!)")
        self._phrases = [(glob.strip("*"), glob) for glob in globs if glob.strip("*").isalnum()]
        self._hint = re.compile("|".join(phrase for phrase, _ in self._phrases) or "(?!)")
        self._last_phrase = re.compile(f"(?:{self._hint.pattern})(?:e?s)?$")

    def matches(self, name: str) -> bool:
        forms = (name, *split_flattened_key(name))
        return any(self.matches_whole(form) or self.matches_words(form) for form in forms)

    def matches_whole(self, name: str) -> bool:
        normalized = normalize_field_name(name)
        if normalized.endswith(self._suffixes) and _DESCRIBING_PREFIXES.isdisjoint(split_words(name)[:1]):
            return True
        return self._whole.match(normalized) is not None

    def matches_words(self, name: str) -> bool:
        """Return whether a pattern matches words inside a name, and the name doesn't merely describe that value."""
        if not self._hint.search(normalize_field_name(name)):
            return False
        words = split_words(name)
        joined = "".join(words)
        if not words or words[0] in _DESCRIBING_PREFIXES or _TOKEN_COUNT.search(joined):
            return False
        must_pass = len(joined) - len(words[-1]) if _DESCRIBING_SUFFIX.fullmatch(words[-1]) else 0
        if must_pass and not self._last_phrase.search(joined):
            return False
        starts = {0, *accumulate(map(len, words))}
        ends = starts | {
            end - len(plural) for end in starts for plural in ("s", "es") if joined.endswith(plural, 0, end)
        }
        for phrase, glob in (entry for entry in self._phrases if entry[0] in joined):
            start, is_undelimited = -1, len(words) == 1 and len(phrase) >= _MIN_UNDELIMITED
            while (start := joined.find(phrase, start + 1)) >= 0:
                end = start + len(phrase)
                is_delimited = (start in starts or glob[0] == "*") and (end in ends or glob[-1] == "*")
                if end > must_pass and (is_delimited or is_undelimited):
                    return True
        return False


class NameHint:
    """Rules out ASCII texts in which no pattern can match a name, which is much faster than finding their names."""

    def __init__(self, patterns: Sequence[str]) -> None:
        prefixes = (normalize_field_name(pattern).partition("[")[0] for pattern in patterns)
        self._literals = {max(re.split("[^a-z0-9]", prefix), key=len) for prefix in prefixes}

    def is_in(self, text: str) -> bool:
        letters = text.encode().translate(None, _NOT_ALPHANUMERIC).lower().decode()
        return any(map(letters.__contains__, self._literals))
