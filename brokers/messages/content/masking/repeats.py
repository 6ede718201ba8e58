"""Finds the value of a masked field elsewhere in its message, as an exception or a stack trace may quote it."""

import html
import json
import re
from bisect import bisect_right
from collections.abc import Collection, Iterator
from itertools import accumulate, chain
from typing import Final

from brokers.messages.content.masking.substrings import find_substrings
from brokers.messages.content.masking.text import Span, WorkBudget

# Shorter values occur by chance in unrelated text, so they are masked only as whole words in sentences.
_MIN_TEXT, _MIN_NUMBER = 4, 6
_MIN_WORD, _MIN_DIGITS = 2, 3
_MIN_TRUNCATED: Final = 8
_MAX_LENGTH: Final = 1000
# After `email=None`, an error about `NoneType` must stay readable.
_KEYWORDS: Final = frozenset({"none", "null", "nil", "undefined", "true", "false"})
_SENTENCE: Final = re.compile(r"""[\s"'=]""")
# Digits in a time, a date or an ID are not a word.
_WORD_START: Final = re.compile(r"(?<![^\W_])(?<![0-9][.:-])")
_WORD_END: Final = re.compile(r"(?![^\W_]|[.:-][0-9])")
_ESCAPE: Final = re.compile(
    r"\\\\{0,7}+u(?:[Dd][89ABab][0-9A-Fa-f]{2}\\{1,8}+u)?[0-9A-Fa-f]{4}|\\\\{0,7}+/|&#?[0-9A-Za-z]{2,8};"
    r"|%[0-7][0-9A-Fa-f]|%[C-Fc-f][0-9A-Fa-f](?:%[89ABab][0-9A-Fa-f]){0,3}"
    r"|\\x[C-Fc-f][0-9A-Fa-f](?:\\x[89ABab][0-9A-Fa-f]){0,3}"
)
_ESCAPE_MARKS: Final = str.maketrans("", "", "\\ux%")
_QUOTING: Final = re.compile(r"""\\(["'\\nrt])""")
_CONTROLS: Final = {"n": "\n", "r": "\r", "t": "\t"}
_NEEDS_QUOTING: Final = re.compile(r"""["'\\]|[^ -~]""")
_NON_ASCII: Final = re.compile(r"[^\0-\x7f]")


class Secrets:
    """The masked values of one message."""

    def __init__(self, effort: WorkBudget) -> None:
        self._effort = effort
        self._folded: set[str] = set()
        self._masked_anywhere: set[str] = set()

    def add(self, text: str, *, is_number: bool = False, is_guess: bool = False) -> None:
        """Remember a value. A guess is a value that may be harmless, and is masked only in sentences."""
        text = text.strip()[:_MAX_LENGTH]
        is_long = len(text) >= (_MIN_NUMBER if is_number else _MIN_TEXT)
        is_word = not is_guess and text.isalnum() and len(text) >= (_MIN_DIGITS if text.isdigit() else _MIN_WORD)
        if not (is_long or is_word) or text.lower() in _KEYWORDS:
            return
        forms = {text, text.replace(" ", "+")}
        if _NEEDS_QUOTING.search(text):
            # Unescaping the text can't find a value that contains an escape of its own, such as `%41`.
            forms.add(json.dumps(text)[1:-1])
            forms |= {json.dumps(text, ensure_ascii=False)[1:-1], repr(text)[1:-1], text.replace("'", "''")}
            forms |= {text.replace("'", "\\'"), " ".join(text.split()), _NON_ASCII.sub("\ufffd", text)}
        self._folded.update(map(_fold_case, forms))
        if is_long and not is_guess:
            self._masked_anywhere |= forms

    def add_escaped(self, text: str) -> None:
        """Remember a value as it is written in JSON text, XML or a URL, and what that spelling stands for."""
        self._effort.spend(2)
        self.add(text)
        if "+" not in text and not _may_have_escapes(text):
            return
        self._effort.spend(8 + min(len(text), _MAX_LENGTH) // 8)
        plain = _ESCAPE.sub(_decode_escape, text[:_MAX_LENGTH])
        forms = {plain, _ESCAPE.sub(_decode_escape, text[:_MAX_LENGTH].replace("+", " "))}
        # JSON in a string in JSON text is quoted twice.
        for _ in range(2):
            plain = _QUOTING.sub(lambda match: _CONTROLS.get(match[1], match[1]), plain)
            forms.add(plain)
        for form in forms - {text}:
            self.add(form)

    def find_in(self, texts: Collection[str], joined: str) -> Iterator[tuple[str, Span]]:
        """Yield each occurrence of a value. `joined` is the texts with one character between them."""
        if not self._folded:
            return
        yield from _assign_to_texts(self._find_candidates(joined), texts)
        if _may_have_escapes(joined) and not all(map(_is_never_escaped, self._folded)):
            escaped = list(filter(_may_have_escapes, texts))
            yield from _assign_to_texts(self._find_escaped_candidates("\0".join(escaped)), escaped)

    def _find_candidates(self, text: str) -> Iterator[tuple[int, int, bool]]:
        """Yield the start and end of each occurrence, and whether it is masked even outside a sentence."""
        folded = _fold_case(text)
        secrets: Collection[str] = self._folded
        # Most texts can't contain the spellings for forms, for JSON and for the wrong encoding.
        for mark in "+\\\ufffd":
            secrets = secrets if mark in text else [secret for secret in secrets if mark not in secret]
        for start, secret in find_substrings(folded, secrets, self._effort):
            end = start + len(secret)
            is_certain = text[start:end] in self._masked_anywhere
            if is_certain or (_WORD_START.match(text, start) and _WORD_END.match(text, end)):
                yield start, len(text) if len(secret) >= _MAX_LENGTH else end, is_certain
        if "..." in text or "…" in text:
            yield from self._find_truncated_candidates(folded)

    def _find_truncated_candidates(self, folded: str) -> Iterator[tuple[int, int, bool]]:
        """Find the beginning of a value before an ellipsis, and its end after the ellipsis."""
        ellipses = []
        for ellipsis in chain(re.finditer(r"\.\.\.", folded), re.finditer("…", folded)):
            self._effort.spend()
            cut, resume = ellipsis.span()
            if cut >= _MIN_TRUNCATED:
                ellipses.append((folded[cut - _MIN_TRUNCATED : cut], cut, resume))
        secrets = sorted(self._folded)
        ends = list(accumulate(len(secret) + 1 for secret in secrets))
        by_tail: dict[str, set[str]] = {tail: set() for tail, _, _ in ellipses}
        for position, tail in find_substrings("\0".join(secrets), by_tail, self._effort):
            by_tail[tail].add(secrets[bisect_right(ends, position)])
        for tail, cut, resume in ellipses:
            for secret in by_tail[tail]:
                self._effort.spend(4)
                start = folded.rfind(secret[:_MIN_TRUNCATED], max(0, cut - len(secret)), cut)
                if 0 <= start <= cut - _MIN_TRUNCATED and secret.startswith(folded[start:cut]):
                    after = folded[resume : resume + len(secret)]
                    rest = secret[secret.rfind(after[:_MIN_TEXT]) :]
                    yield start, resume + len(rest) if after.startswith(rest) else cut, False

    def _find_escaped_candidates(self, text: str) -> Iterator[tuple[int, int, bool]]:
        # From each of these positions in the unescaped text on, the original is ahead by that many characters.
        positions, shifts = [0], [0]

        def decode(match: re.Match[str]) -> str:
            self._effort.spend()
            decoded = _decode_escape(match)
            shifts.append(shifts[-1] + len(match[0]) - len(decoded))
            positions.append(match.end() - shifts[-1])
            return decoded

        plain, count = _ESCAPE.subn(decode, text)
        for *span, is_certain in self._find_candidates(plain) if count else ():
            start, end = (at + shifts[bisect_right(positions, at) - 1] for at in span)
            yield start, end, is_certain


def _assign_to_texts(candidates: Iterator[tuple[int, int, bool]], texts: Collection[str]) -> Iterator[tuple[str, Span]]:
    found = sorted(candidates, reverse=True)
    offset = 0
    for text in texts if found else ():
        limit = offset + len(text)
        is_sentence = found and found[-1][0] <= limit and _SENTENCE.search(text)
        while found and found[-1][0] <= limit:
            start, end, is_certain = found.pop()
            if is_certain or is_sentence:
                yield text, (start - offset, min(end, limit) - offset)
        offset = limit + 1


def _may_have_escapes(text: str) -> bool:
    return "\\" in text or "%" in text or "&" in text


def _is_never_escaped(text: str) -> bool:
    return text.isascii() and text.isalnum()


def _fold_case(text: str) -> str:
    """Lowercase a text without changing its length."""
    return text.replace("İ", "I").lower().replace("ς", "\N{GREEK SMALL LETTER SIGMA}")


def _decode_escape(match: re.Match[str]) -> str:
    escape = match[0]
    if escape.startswith("&"):
        return html.unescape(escape)
    if escape.endswith("/"):
        return "/"
    data = bytes.fromhex(escape.translate(_ESCAPE_MARKS))
    return data.decode("utf-16be" if "u" in escape else "latin-1" if len(data) == 1 else "utf-8", errors="replace")
