"""Built-in patterns for sensitive values.

Every pattern runs in linear time.
"""

import base64
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import re2

from brokers.messages.content.masking.cards import has_valid_luhn_checksum


@dataclass(frozen=True, slots=True)
class Detector:
    """A built-in regex for one type of sensitive value, such as a card number.

    - `hint`: a faster regex that runs first, to skip texts that can't contain a match. RE2 must understand it too.
    - `is_valid`: a function that verifies the checksum of a match.
    """

    label: str
    hint: re.Pattern[str]
    pattern: re.Pattern[str]
    is_valid: Callable[[str], bool] = bool


def _has_valid_iban_checksum(iban: str) -> bool:
    compact = iban.replace(" ", "")
    return int("".join(str(int(character, 36)) for character in compact[4:] + compact[:4])) % 97 == 1


def _is_token(text: str) -> bool:
    """In ordinary text, `Basic` is followed by a word instead of a user and a password in Base64."""
    if not text.startswith("Basic "):
        return True
    credentials = base64.b64decode(text.removeprefix("Basic ")).decode(errors="replace")
    return ":" in credentials and credentials.isprintable() and "\ufffd" not in credentials


DETECTORS: Final = {
    "email": Detector(
        "Email addresses",
        re.compile("[@%]"),
        re.compile(r"(?<![\w.+-])[\w.+-]++(?:@|%40)(?:[\w-]{1,63}+\.){1,8}[^\W\d_]{2,63}"),
    ),
    "card": Detector(
        "Card numbers",
        re.compile("[2-6][0-9]{3}[0-9 \xa0\u202f-]{9}"),
        re.compile(
            r"(?<![0-9A-Za-z])(?<![0-9]\.)"
            r"(?:[2-6][0-9]{12,18}|[2-6][0-9]{3}(?:[ \xa0\u202f-][0-9]{4}){3}(?:[ \xa0\u202f][0-9]{3})?"
            r"|3[0-9]{3}[ \xa0\u202f-][0-9]{6}[ \xa0\u202f-][0-9]{4,5})(?![0-9A-Za-z])"
        ),
        has_valid_luhn_checksum,
    ),
    "iban": Detector(
        "IBANs",
        re.compile(r"[A-Z][A-Z][0-9]{2}"),
        re.compile(r"\b[A-Z]{2}[0-9]{2}(?:[A-Z0-9]{11,30}|(?: [A-Z0-9]{4}){2,7}(?: [A-Z0-9]{1,3})?)\b"),
        _has_valid_iban_checksum,
    ),
    "phone": Detector(
        "International phone numbers",
        re.compile(r"\+[1-9]"),
        re.compile(r"(?<![\w+])\+[1-9](?:[ ().-]{0,2}[0-9]){7,14}(?![0-9])"),
    ),
    "ssn": Detector(
        "US Social Security numbers",
        re.compile(r"-[0-9]{2}-[0-9]{4}"),
        re.compile(r"(?<![\w-])[0-9]{3}-[0-9]{2}-[0-9]{4}(?![\w-])"),
    ),
    "token": Detector(
        "Tokens and private keys",
        re.compile("Bearer |Basic |eyJ|PRIVATE KEY"),
        re.compile(
            r"(?<=Bearer )[\w.~+/=-]{8,}+|(?<![\w-])eyJ[\w-]++\.[\w-]++\.[\w-]*+"
            r"|Basic (?:[A-Za-z0-9+/]{4}){2,}+(?:[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?"
            r"|-----BEGIN [A-Z0-9 ]{0,20}PRIVATE KEY-----[A-Za-z0-9+/=\\\s]++"
        ),
        _is_token,
    ),
    "url_password": Detector(
        "Credentials in URLs",
        re.compile("://"),
        re.compile(r"(?<=://)[^\s/:@]{0,256}+:[^\s/@]{1,256}+(?:@[^\s/@,\"']{0,256}+(?=@)){0,8}(?=@)"),
    ),
}


def _compile_hints() -> Any:
    hints = re2.Set.SearchSet()
    for detector in _IN_ORDER:
        hints.Add(detector.hint.pattern)
    hints.Compile()
    return hints


_IN_ORDER: Final = tuple(DETECTORS.values())
_HINTS: Final = _compile_hints()


def list_hinted_detectors(text: str) -> list[Detector]:
    """Return the detectors whose hint is in a text. One pass is ten times as fast as a search for each."""
    return [_IN_ORDER[number] for number in _HINTS.Match(text.encode(errors="replace")) or ()]
