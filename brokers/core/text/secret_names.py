"""The names of fields that hold credentials or card data. The default masking rules and the audit log hide them."""

from functools import lru_cache
from typing import Final

from brokers.core.text.field_names import NamePatterns

# Existing installations get a new name as a masking rule only through a migration.
SECRET_NAMES: Final = (
    *("*password", "pwd", "passwd", "passphrase", "*secret", "secret_id", "*token", "credential"),
    *("*api_key", "access_key", "secret_key", "private_key", "signing_key", "encryption_key", "key_pem"),
    *("authorization", "cookie", '"pass"', "db_pass", "smtp_pass", "*card_number", "cvv", "cvc", "security_code"),
)
_PATTERNS: Final = NamePatterns(SECRET_NAMES)


@lru_cache(maxsize=1024)
def is_secret_name(name: str) -> bool:
    return _PATTERNS.matches(name)
