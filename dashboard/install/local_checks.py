"""Settings, data folder and keys: what can be told without asking any server."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from pathlib import Path

from cryptography.fernet import InvalidToken
from django.conf import settings

from brokers.alerts.models import Channel
from brokers.registry.credentials import SealedError, fernet, unseal
from brokers.registry.models import Broker
from dashboard.data_folder import DATABASE
from dashboard.install.finding import Finding

# tests/install holds this against the code.
VARIABLES = frozenset(
    {
        "WARREN_ADMIN_PASSWORD",
        "WARREN_ALLOWED_HOSTS",
        "WARREN_BROKERS",
        "WARREN_DATABASE_URL",
        "WARREN_DATA_DIR",
        "WARREN_DEBUG",
        "WARREN_HEARTBEAT_URL",
        "WARREN_HISTORY_HOURS",
        "WARREN_HOST",
        "WARREN_HTTPS",
        "WARREN_LEAST_ROOM_MB",
        "WARREN_LOG_LEVEL",
        "WARREN_METRICS_QUEUES",
        "WARREN_METRICS_VHOSTS",
        "WARREN_NOTIFY_NETWORKS",
        "WARREN_PORT",
        "WARREN_PROXIES",
        "WARREN_REDIS_URL",
        "WARREN_REMIND_HOURS",
        "WARREN_SECRET_KEYS",
        "WARREN_STATIC_DIR",
        "WARREN_TRUSTED_ORIGINS",
    }
)


def settings_findings(environment: Mapping[str, str] = os.environ) -> Iterator[Finding]:
    """Yield what is wrong with the settings, else that nothing is."""
    wrong = list(_wrong_settings(environment))
    count = sum(name in VARIABLES for name in environment)
    yield from wrong or [Finding("Settings", f"{count} of {len(VARIABLES)} are set. The others use their defaults.")]


def _wrong_settings(environment: Mapping[str, str]) -> Iterator[Finding]:
    for name in sorted(environment):
        if name.startswith("WARREN_") and name not in VARIABLES and not name.startswith("WARREN_TEST_"):
            meant = get_close_matches(name, VARIABLES, 1)
            remedy = f"Did you mean {meant[0]}?" if meant else "See docs/settings.md for all settings."
            yield Finding("Settings", f"{name} is not a Warren setting and has no effect.", remedy)
    if settings.DEBUG:
        yield Finding(
            "Settings", "WARREN_DEBUG is enabled, so error pages show code and settings.", "Unset WARREN_DEBUG."
        )
    if not environment.get("WARREN_ALLOWED_HOSTS", "").split() and _refuses_others():
        yield Finding(
            "Settings",
            f"Warren listens on {settings.WARREN_HOST or 'all addresses'}, but WARREN_ALLOWED_HOSTS is not set. "
            "Browsers on other machines get HTTP 400.",
            "Set WARREN_ALLOWED_HOSTS to the host names and IP addresses used to open Warren. Set it to localhost if "
            "all users are on this machine.",
        )
    for host in settings.ALLOWED_HOSTS:
        if "/" in host or (":" in host and not host.endswith("]")):
            yield Finding(
                "Settings",
                f"WARREN_ALLOWED_HOSTS contains {host}, which is not a host name or IP address. Browsers get HTTP 400.",
                "Remove the scheme and port. Put IPv6 addresses in brackets.",
            )
    for origin in settings.CSRF_TRUSTED_ORIGINS:
        if "://" not in origin:
            yield Finding(
                "Settings",
                f"WARREN_TRUSTED_ORIGINS contains {origin}, which is not a valid origin. Form submissions from there "
                "are rejected, and links in notifications are broken.",
                f"Include the scheme, for example https://{origin}.",
            )
    if settings.SESSION_COOKIE_SECURE and not settings.WARREN_PROXIES:
        yield Finding(
            "Settings",
            "WARREN_HTTPS is enabled, but WARREN_PROXIES is 0. All requests appear to come from the proxy's IP "
            "address, so one user's failed sign-ins can lock out others.",
            "Set WARREN_PROXIES to the number of proxies in front of Warren, usually 1.",
        )


def _refuses_others() -> bool:
    """Tell whether other machines can connect, and no name or address that they could ask for is allowed."""
    here = {"localhost", "127.0.0.1", "::1", "[::1]"}
    everywhere = {"", "0.0.0.0", "::", "[::]"}  # noqa: S104 - compared, not bound
    return settings.WARREN_HOST not in here and not set(settings.ALLOWED_HOSTS) - here - everywhere


def data_folder() -> Finding:
    """Tell whether the data folder can be written, and has room."""
    folder = Path(settings.WARREN_DATA_DIR)
    for path in (folder, folder / DATABASE):
        if path.exists() and not os.access(path, os.W_OK):
            return Finding(
                "Data folder",
                f"User {os.geteuid()} can't write to {path}.",
                "Run this command as the user that runs Warren, or make that user the owner of the folder and its "
                "contents.",
            )
    if not folder.is_dir():
        return Finding("Data folder", f"{folder} does not exist.", "Run `warren prepare` to create it.")
    disk = os.statvfs(folder)
    free_mb = disk.f_bavail * disk.f_frsize // 2**20
    if free_mb < settings.WARREN_LEAST_ROOM_MB:
        return Finding(
            "Data folder",
            f"{folder} has only {free_mb:,} MiB free. Polling stops below {settings.WARREN_LEAST_ROOM_MB:,} MiB.",
            "Free up disk space, or keep less history (WARREN_HISTORY_HOURS and each broker's retention).",
        )
    return Finding("Data folder", f"{folder} is writable and has {free_mb:,} MiB free.")


def keys() -> Finding:
    """Tell whether the keys open what is stored, and are kept from others. Raises DatabaseError."""
    lost = [broker.name for broker in Broker.objects.exclude(sealed=b"").order_by("name") if not _opens(broker)]
    for channel in Channel.objects.order_by("name"):
        try:
            fernet().decrypt(bytes(channel.sealed))
        except InvalidToken:
            lost.append(f"the channel {channel.name}")
    if lost:
        return Finding(
            "Keys",
            f"No key decrypts the credentials of {', '.join(lost)}.",
            "Add the old key to the end of the key list (WARREN_SECRET_KEYS, or the secret-keys file in the data "
            "folder), or enter the credentials again.",
        )
    path = Path(settings.WARREN_DATA_DIR) / "secret-keys"
    if not os.environ.get("WARREN_SECRET_KEYS") and path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
        return Finding("Keys", f"Other users of this machine can read {path}.", f"chmod 600 {path}")
    return Finding("Keys", "All stored credentials can be decrypted.")


def _opens(broker: Broker) -> bool:
    try:
        unseal(broker)
    except SealedError:
        return False
    return True
