"""Built-in patterns for sensitive values, and the recommended masking rules.

Every pattern runs in linear time.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from brokers.messages.content.models import MaskingRule


@dataclass(frozen=True, slots=True)
class Detector:
    """A built-in regex for one type of sensitive value, such as a card number.

    - `hint`: a faster regex that runs first, to skip texts that can't contain a match.
    - `is_valid`: a function that verifies the checksum of a match.
    """

    label: str
    hint: re.Pattern[str]
    pattern: re.Pattern[str]
    is_valid: Callable[[str], bool] = bool


def _has_valid_luhn_checksum(number: str) -> bool:
    digits = [int(digit) for digit in reversed(number) if digit.isdigit()]
    return (sum(digits[::2]) + sum(sum(divmod(2 * digit, 10)) for digit in digits[1::2])) % 10 == 0


def _has_valid_iban_checksum(iban: str) -> bool:
    compact = iban.replace(" ", "")
    return int("".join(str(int(character, 36)) for character in compact[4:] + compact[:4])) % 97 == 1


DETECTORS: Final = {
    "email": Detector(
        "Email addresses",
        re.compile("[@%]"),
        re.compile(r"(?<![\w.+-])[\w.+-]++(?:@|%40)(?:[\w-]{1,63}+\.){1,8}[^\W\d_]{2,63}"),
    ),
    "card": Detector(
        "Card numbers",
        re.compile(r"[2-6][0-9]{3}[0-9 -]{9}"),
        re.compile(
            r"(?<![0-9A-Za-z])(?<![0-9]\.)"
            r"(?:[2-6][0-9]{12,18}|[2-6][0-9]{3}(?:[ -][0-9]{4}){3}|3[0-9]{3}[ -][0-9]{6}[ -][0-9]{4,5})(?![0-9A-Za-z])"
        ),
        _has_valid_luhn_checksum,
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
        "Bearer tokens and JWTs",
        re.compile("Bearer |eyJ"),
        re.compile(r"(?<=Bearer )[\w.~+/=-]{8,}+|(?<![\w-])eyJ[\w-]++\.[\w-]++\.[\w-]*+"),
    ),
    "url_password": Detector(
        "Credentials in URLs",
        re.compile("://"),
        re.compile(r"(?<=://)[^\s/:@]{0,256}+:[^\s/@]{1,256}+(?:@[^\s/@,\"']{0,256}+(?=@)){0,8}(?=@)"),
    ),
}

_FIELDS: Final = (
    *("*password", "*secret", "*token", "*api_key", "authorization", "cookie"),
    *("*email", "*email_address", "*phone", "*phone_number"),
    *("first_name", "last_name", "full_name", "date_of_birth", "birth_date", "street*", "*ssn"),
    *("*card_number", "card_holder*", "cvv", "cvc", "*iban"),
    *("pwd", "passwd", "passphrase", "credential", "private_key", "secret_key", "secret_id", "access_key"),
    *("signing_key", "encryption_key", "surname", "given_name", "middle_name", "family_name", "dob", "birthday"),
    *("address_line", '"*address[12]"', '"line[12]"'),
    *("*customer_name", "*buyer_name", "*recipient_name", "*contact_name"),
)
RECOMMENDED: Final = (
    *((MaskingRule.Kind.DETECTOR, name) for name in DETECTORS),
    *((MaskingRule.Kind.FIELD, name) for name in _FIELDS),
)
