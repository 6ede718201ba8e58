"""Handles the tags, passwords and password hashes of users in a definitions file."""

import base64
import hashlib
import hmac
from collections.abc import Mapping
from typing import Any, Final

from brokers.rabbitmq.definitions.sections import InvalidRecordError, Record

_PREFIX: Final = "rabbit_password_hashing_"
_ALGORITHMS: Final = {f"{_PREFIX}{name}": name for name in ("md5", "sha256", "sha512")}
_MD5_VERSIONS: Final = tuple(f"3.{minor}." for minor in range(6))
_SALT_BYTES: Final = 4
_PASSWORD_KEYS: Final = ("password", "password_hash", "hashing_algorithm")


def parse_tags(tags: Any) -> list[str]:
    """Parse tags from a list or a comma-separated string. Raises InvalidRecordError."""
    names = tags.split(",") if isinstance(tags, str) else tags
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise InvalidRecordError("“tags” must be a list of strings or comma-separated text.")
    return [name.strip() for name in names if name.strip()]


def normalize_user(user: Record, file_version: str) -> Record:
    """Convert a user record from any RabbitMQ version to a common format. Raises InvalidRecordError.

    In the result, `tags` is a list, and either `password` or `password_hash` is set.
    """
    if "tags" not in user and "administrator" not in user:
        raise InvalidRecordError("“tags” is missing. Use [] for a user without tags.")
    tags = user.get("tags", ["administrator"] if user.get("administrator") in (True, "true") else [])
    complete = {"name": user["name"], "tags": parse_tags(tags), "limits": user["limits"]}
    for key in _PASSWORD_KEYS:
        if not isinstance(user.get(key, ""), str):
            raise InvalidRecordError(f"“{key}” must be a string.")
    if "password" in user:
        if "password_hash" in user:
            raise InvalidRecordError("RabbitMQ accepts “password” or “password_hash”, but not both.")
        return {**complete, "password": user["password"]}
    complete["password_hash"] = user.get("password_hash", "")
    if _decode_password_hash(complete["password_hash"]) is None:
        raise InvalidRecordError("“password_hash” is not Base64. Use “password” for a plain password.")
    if "hashing_algorithm" in user:
        complete["hashing_algorithm"] = user["hashing_algorithm"]
    elif file_version.startswith(_MD5_VERSIONS):
        complete["hashing_algorithm"] = f"{_PREFIX}md5"
    elif file_version == "3.6.0":
        complete["hashing_algorithm"] = f"{_PREFIX}sha256"
    return complete


def omits_password(user: Mapping[str, Any]) -> bool:
    """Return whether a record from a file neither sets a password nor explicitly empties it."""
    return user.get("password") is None and user.get("password_hash") is None


def keep_password(user: Record, current: Record) -> Record:
    """Return a record with a user's current password. RabbitMQ erases the password if an import has none."""
    rest = {key: value for key, value in user.items() if key not in _PASSWORD_KEYS}
    return rest | {key: current[key] for key in _PASSWORD_KEYS if key in current}


def has_password(user: Record) -> bool:
    """Return whether a user has a non-empty password. RabbitMQ 3.10 also stores a hash for an empty one."""
    return not _is_correct_password("", user)


def has_same_password(first: Record, second: Record) -> bool:
    """Return whether two normalized user records are known to have the same password."""
    if "password" in first:
        return _is_correct_password(first["password"], second)
    if "password" in second:
        return _is_correct_password(second["password"], first)
    if not has_password(first) and not has_password(second):
        return True
    # Without an algorithm, the broker uses its configured one.
    algorithms = {user["hashing_algorithm"] for user in (first, second) if "hashing_algorithm" in user}
    return len(algorithms) <= 1 and _decode_password_hash(first["password_hash"]) == _decode_password_hash(
        second["password_hash"]
    )


def _is_correct_password(password: str, user: Record) -> bool:
    if "password" in user:
        return hmac.compare_digest(password.encode(), user["password"].encode())
    stored = _decode_password_hash(user["password_hash"])
    if not stored:
        return not password
    algorithm = _ALGORITHMS.get(user.get("hashing_algorithm", f"{_PREFIX}sha256"))
    if algorithm is None:
        return False
    salt, digest = stored[:_SALT_BYTES], stored[_SALT_BYTES:]
    return hmac.compare_digest(hashlib.new(algorithm, salt + password.encode()).digest(), digest)


def _decode_password_hash(password_hash: str) -> bytes | None:
    try:
        return base64.b64decode("".join(password_hash.split()), validate=True)
    except ValueError:
        return None
