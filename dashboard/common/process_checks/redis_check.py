"""Checks Redis through Celery's transport library, with the same settings as Warren's processes."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from typing import Any

from django.conf import settings
from kombu import Connection

from dashboard.common.process_checks.finding import Finding
from dashboard.core.config.redis_config import RedisConfig

# Text in an error message, and the fix. The first match applies.
_FIXES = {
    "mismatch": "Connect to a host name that is in Redis's certificate. With Sentinel, enable announce-hostnames.",
    "certificate has expired": "Renew Redis's certificate.",
    "certificate verify failed": "Set WARREN_REDIS_CA_FILE to the CA certificate that signed Redis's certificate.",
    "certificate required": "Set WARREN_REDIS_CERT_FILE and WARREN_REDIS_KEY_FILE to a client certificate and its key.",
    "no master found": (
        "Check WARREN_REDIS_SENTINELS, WARREN_REDIS_SENTINEL_PASSWORD and the master's name in WARREN_REDIS_URL."
    ),
    "password": "Check the username and password in WARREN_REDIS_URL.",
    "authenticat": "Check the username and password in WARREN_REDIS_URL.",
    "db index": "Correct the database number at the end of WARREN_REDIS_URL. By default, Redis has databases 0 to 15.",
    "no permissions": "Allow the Redis user in WARREN_REDIS_URL to read and write all keys.",
    "maxmemory": "Free up memory in Redis, or raise its maxmemory.",
    "read only": "Point WARREN_REDIS_URL to the master, or set WARREN_REDIS_SENTINELS.",
}
_DEFAULT_FIX = (
    "Check that Redis is running and that WARREN_REDIS_URL is correct. Use rediss:// if Redis requires TLS, and "
    "redis:// if it doesn't."
)


class RedisUnavailableError(Exception):
    def __init__(self, config: RedisConfig, reason: str) -> None:
        fix = next((fix for text, fix in _FIXES.items() if text in reason.lower()), _DEFAULT_FIX)
        # For Sentinel, redis-py appends a dump of each client's options.
        reason = reason.partition(" : <")[0].rstrip(".")
        self.finding = Finding("Redis", f"Can't use Redis at {config.label}: {reason}.", fix)
        super().__init__(self.finding.detail)


def check_redis_package() -> Iterator[Finding]:
    if settings.WARREN_REDIS and find_spec("redis") is None:
        yield Finding(
            "Redis",
            "WARREN_REDIS_URL is set, but the Python package redis is not installed.",
            "Run `pip install redis` in Warren's environment.",
        )


def check_redis() -> Finding:
    """Check that Warren can connect and write to Redis with the same options as its processes."""
    config: RedisConfig | None = settings.WARREN_REDIS
    if config is None:
        return Finding("Redis", "Not used. Processes communicate through files in the data folder.")
    try:
        with connect_to_redis() as client:
            # A replica responds to PING but rejects writes.
            client.set("warren.doctor", "", ex=1)
    except RedisUnavailableError as error:
        return error.finding
    if config.tls is None:
        return Finding("Redis", f"Connected to {config.label} without TLS.")
    if config.tls["ssl_cert_reqs"] == ssl.CERT_NONE:
        return Finding("Redis", f"Connected to {config.label} over TLS.")
    scope = "" if config.tls["ssl_check_hostname"] else ", except for its host name"
    return Finding("Redis", f"Connected to {config.label} over TLS. The certificate is verified{scope}.")


def check_certificate_verification() -> Iterator[Finding]:
    config: RedisConfig | None = settings.WARREN_REDIS
    if config and config.tls and config.tls["ssl_cert_reqs"] == ssl.CERT_NONE:
        yield Finding(
            "Redis",
            "Redis's certificate is not verified.",
            "Remove ssl_cert_reqs from WARREN_REDIS_URL. For a private CA, set WARREN_REDIS_CA_FILE.",
        )


@contextmanager
def connect_to_redis() -> Iterator[Any]:
    """Yield a redis-py client. Raises RedisUnavailableError if connecting or a command fails."""
    from redis import RedisError  # noqa: PLC0415 - an optional dependency

    config: RedisConfig = settings.WARREN_REDIS  # type: ignore[assignment] # callers check for None
    try:
        with Connection(
            config.broker_url, ssl=config.tls or False, transport_options=config.transport_options
        ) as connection:
            # connection.channel() would retry, and hide the cause.
            channel = connection.transport.create_channel(connection.transport)
            with channel:
                yield channel.client  # type: ignore[attr-defined] # a Redis channel
    except (RedisError, OSError) as error:
        raise RedisUnavailableError(config, str(error) or type(error).__name__) from None
    except TypeError, ValueError:
        # Kombu's message can quote any part of the URL.
        raise RedisUnavailableError(config, "the URL has an invalid host or parameter") from None
