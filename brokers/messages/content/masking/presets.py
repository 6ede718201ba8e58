"""The masking rules that Warren provides, as (kind, pattern) pairs."""

from typing import Final

from brokers.core.text.secret_names import SECRET_NAMES
from brokers.messages.content.models import MaskingRule

_PERSONAL_NAMES: Final = (
    *("*email", "*email_address", "*phone", "*phone_number", "*ssn", "*iban", "card_holder*"),
    *("first_name", "last_name", "full_name", "surname", "given_name", "middle_name", "family_name"),
    *("*customer_name", "*buyer_name", "*recipient_name", "*contact_name"),
    *("date_of_birth", "birth_date", "dob", "birthday", "street*", "address_line", '"*address[12]"', '"line[12]"'),
)

# Credentials and card numbers. A migration installs these rules.
DEFAULT_RULES: Final[tuple[tuple[str, str], ...]] = (
    *((MaskingRule.Kind.DETECTOR, name) for name in ("card", "token", "url_password")),
    *((MaskingRule.Kind.FIELD, name) for name in SECRET_NAMES),
)
PERSONAL_DATA_RULES: Final[tuple[tuple[str, str], ...]] = (
    *((MaskingRule.Kind.DETECTOR, name) for name in ("email", "iban", "phone", "ssn")),
    *((MaskingRule.Kind.FIELD, name) for name in _PERSONAL_NAMES),
)
