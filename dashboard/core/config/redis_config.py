"""Turns the WARREN_REDIS_* settings into Celery's connection settings."""

import ssl
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import SplitResult, parse_qsl, urlencode, urlsplit

from django.core.exceptions import ImproperlyConfigured

from dashboard.core.config import environment as env

_SENTINEL_PORT = 26379
# Without timeouts, a process would wait for minutes on a server whose machine has disappeared.
_TRANSPORT = {
    "visibility_timeout": 3600,
    "socket_timeout": 3,
    "socket_connect_timeout": 3,
    "socket_keepalive": True,
    "health_check_interval": 4,
}
_VERIFY_MODES = {"required": ssl.CERT_REQUIRED, "optional": ssl.CERT_OPTIONAL, "none": ssl.CERT_NONE}
_INVALID_URL = (
    "WARREN_REDIS_URL is not a valid URL. Use redis://:password@host:6379/0, or rediss:// for TLS, and percent-encode "
    "any of :/?#[]@; in the password."
)


@dataclass(frozen=True, slots=True)
class RedisConfig:
    """`label` identifies the server in logs and error messages, so it has no password. `tls` is None without TLS."""

    label: str
    broker_url: str = field(repr=False)
    transport_options: dict[str, Any] = field(repr=False)
    tls: dict[str, Any] | None = None


def load_redis_config() -> RedisConfig | None:
    """Return the Redis settings from the environment, or None if Redis isn't used. Raises ImproperlyConfigured."""
    url = env.get_text("WARREN_REDIS_URL").strip()
    sentinels = env.get_text("WARREN_REDIS_SENTINELS").replace(",", " ").split()
    if url.startswith("sentinel") or (sentinels and not url):
        raise ImproperlyConfigured(
            "To use Redis Sentinel, set WARREN_REDIS_SENTINELS=host1:26379,host2:26379 and "
            "WARREN_REDIS_URL=redis://:password@MASTER_NAME/0."
        )
    if not url:
        return None
    if url.startswith(("redis+socket://", "socket://")):
        return RedisConfig(urlsplit(url).path, url, dict(_TRANSPORT))
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise ImproperlyConfigured(_INVALID_URL) from None
    database = parts.path.strip("/") or "0"
    if parts.scheme not in {"redis", "rediss"} or not parts.hostname or not database.isdecimal():
        raise ImproperlyConfigured(_INVALID_URL)
    if ";" in parts.netloc or (not parts.path and "@" in parts.query + parts.fragment):
        # The password has a character that ends the host, so error messages would show part of the password.
        raise ImproperlyConfigured(_INVALID_URL)
    query = dict(parse_qsl(parts.query))
    # Kombu would replace all TLS options with the URL's ssl_* parameters.
    tls = _build_tls_options(parts.scheme, {name: query.pop(name) for name in [*query] if name.startswith("ssl_")})
    parts = parts._replace(query=urlencode(query))
    if sentinels:
        return _build_sentinel_config(parts, sentinels, tls)
    return RedisConfig(f"{parts.hostname}:{port or 6379}/{database}", parts.geturl(), dict(_TRANSPORT), tls)


def _build_tls_options(scheme: str, parameters: dict[str, str]) -> dict[str, Any] | None:
    files = {
        "ssl_ca_certs": env.get_text("WARREN_REDIS_CA_FILE"),
        "ssl_certfile": env.get_text("WARREN_REDIS_CERT_FILE"),
        "ssl_keyfile": env.get_text("WARREN_REDIS_KEY_FILE"),
    }
    options: dict[str, Any] = {**parameters, **{name: path for name, path in files.items() if path}}
    if scheme != "rediss":
        if options:
            raise ImproperlyConfigured("Redis has TLS settings, but WARREN_REDIS_URL doesn't start with rediss://.")
        return None
    mode = _VERIFY_MODES.get(options.get("ssl_cert_reqs", "required").lower().removeprefix("cert_"))
    if mode is None:
        raise ImproperlyConfigured("ssl_cert_reqs in WARREN_REDIS_URL must be required, optional or none.")
    check_hostname = mode != ssl.CERT_NONE and options.get("ssl_check_hostname", "").lower() != "false"
    _validate_tls_files(options)
    return {**options, "ssl_cert_reqs": mode, "ssl_check_hostname": check_hostname}


def _validate_tls_files(options: dict[str, Any]) -> None:
    """Check the files at startup, because with an invalid file, Celery would keep trying to connect forever."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca_file := options.get("ssl_ca_certs"):
        try:
            context.load_verify_locations(ca_file)
        except OSError as error:
            reason = "it contains no PEM certificate" if isinstance(error, ssl.SSLError) else error.strerror
            raise ImproperlyConfigured(f"Can't load WARREN_REDIS_CA_FILE: {reason}.") from None
    if "ssl_certfile" in options or "ssl_keyfile" in options:
        try:
            context.load_cert_chain(options.get("ssl_certfile", ""), options.get("ssl_keyfile"), password="")
        except OSError:
            raise ImproperlyConfigured(
                "Can't load the client certificate for Redis. WARREN_REDIS_CERT_FILE and WARREN_REDIS_KEY_FILE must "
                "be readable PEM files with a certificate and its unencrypted key."
            ) from None


def _build_sentinel_config(parts: SplitResult, sentinels: list[str], tls: dict[str, Any] | None) -> RedisConfig:
    # Not parts.hostname, which is lowercase: master names are case-sensitive.
    credentials, at, master = parts.netloc.rpartition("@")
    if parts.port is not None:
        raise ImproperlyConfigured(
            "With WARREN_REDIS_SENTINELS, the host in WARREN_REDIS_URL is the master's name and has no port. "
            "Use redis://:password@mymaster/0."
        )
    hosts = [_parse_sentinel_host(entry) for entry in sentinels]
    # A short timeout and no retries, because the Sentinels are tried one after another.
    sentinel_options: dict[str, Any] = {"socket_timeout": 2, "socket_connect_timeout": 2, "retry": None}
    if password := env.get_text("WARREN_REDIS_SENTINEL_PASSWORD"):
        sentinel_options["password"] = password
    if tls is not None:
        sentinel_options |= {"ssl": True, **tls}
    return RedisConfig(
        f"the master {master} through Sentinel ({', '.join(hosts)})",
        ";".join(f"sentinel://{credentials}{at}{host}{parts.path}" for host in hosts),
        {**_TRANSPORT, "master_name": master, "sentinel_kwargs": sentinel_options},
        tls,
    )


def _parse_sentinel_host(entry: str) -> str:
    try:
        parts = urlsplit(f"//{entry}")
        if parts.hostname and parts.netloc == entry and not {"@", ";"} & {*entry}:
            return entry if parts.port else f"{entry}:{_SENTINEL_PORT}"
    except ValueError:
        pass  # Reported below.
    raise ImproperlyConfigured(
        "WARREN_REDIS_SENTINELS must be a list of host:port pairs, such as sentinel-1:26379,sentinel-2:26379."
    )
