"""Checks the settings and the data folder."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from difflib import get_close_matches
from pathlib import Path

from django.conf import settings

from dashboard.common.process_checks.finding import Finding
from dashboard.core.config import environment as env
from dashboard.core.config.data_folder import DATABASE
from dashboard.core.config.environment import FILE_SUFFIX
from dashboard.core.config.settings_catalog import VARIABLES

_PREFIX = "WARREN_"


def check_settings(environment: Mapping[str, str] = os.environ) -> Iterator[Finding]:
    """Yield a finding for each problem with the settings, or one passing finding if there are none."""
    environment = {
        _get_setting_name(name): value
        for name, value in environment.items()
        if value and not env.is_kubernetes_service_variable(name, value)
    }
    wrong = list(_find_setting_problems(environment))
    count = sum(name in VARIABLES for name in environment)
    yield from wrong or [Finding("Settings", f"{count} of {len(VARIABLES)} are set. The others use their defaults.")]


def _get_setting_name(variable: str) -> str:
    """Both WARREN_X and WARREN_X_FILE set WARREN_X."""
    name = variable.removesuffix(env.FILE_SUFFIX)
    return name if name in VARIABLES and not name.endswith("_DIR") else variable


def _find_setting_problems(environment: Mapping[str, str]) -> Iterator[Finding]:
    yield from find_misspelled_settings(environment)
    if settings.DEBUG:
        yield Finding(
            "Settings", "WARREN_DEBUG is enabled, so error pages show code and settings.", "Unset WARREN_DEBUG."
        )
    if settings.WARREN_AUDIT_FORWARD and settings.WARREN_AUDIT_FORWARD.has_unknown_options:
        yield Finding(
            "Settings",
            "WARREN_AUDIT_FORWARD has an unknown option, which has no effect.",
            "A syslog URL has only two options, as in ?framing=octet-counted&max_size=64kB.",
        )
    yield from _find_proxy_setting_problems(environment)


def _find_proxy_setting_problems(environment: Mapping[str, str]) -> Iterator[Finding]:
    if not environment.get("WARREN_ALLOWED_HOSTS", "").split() and _is_allowed_hosts_too_restrictive():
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
        elif path := origin.partition("://")[2].partition("/")[2].strip("/"):
            yield Finding(
                "Settings",
                f"WARREN_TRUSTED_ORIGINS contains {origin}, but an origin has no path.",
                f"Remove the path. To run Warren under that path, set WARREN_BASE_PATH=/{path}.",
            )
    if settings.SESSION_COOKIE_SECURE and not settings.WARREN_PROXIES:
        yield Finding(
            "Settings",
            "WARREN_HTTPS is enabled, but WARREN_PROXIES is 0. All requests appear to come from the proxy's IP "
            "address, so one user's failed sign-ins can lock out others.",
            "Set WARREN_PROXIES to the number of proxies in front of Warren, usually 1.",
        )


def _is_allowed_hosts_too_restrictive() -> bool:
    """Return whether Warren listens on a public interface while ALLOWED_HOSTS has only local names."""
    here = {"localhost", "127.0.0.1", "::1", "[::1]"}
    everywhere = {"", "0.0.0.0", "::", "[::]"}  # noqa: S104 - compared, not bound
    return settings.WARREN_HOST not in here and not set(settings.ALLOWED_HOSTS) - here - everywhere


def check_data_folder() -> Finding:
    """Check that the data folder is writable and has enough free space."""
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


def find_misspelled_settings(names: Iterable[str]) -> Iterator[Finding]:
    # The common prefix would make all names look alike.
    known = [name.removeprefix(_PREFIX) for name in VARIABLES]
    for name in sorted({*names} - VARIABLES):
        if name.startswith(("WARREN_TEST_", "WARREN_BENCH_")):
            continue
        prefix, _, rest = name.upper().replace("-", "_").partition("_")
        has_misspelled_prefix = {rest, rest.removesuffix(FILE_SUFFIX)} & {*known} and get_close_matches(
            prefix, ["WARREN"], cutoff=0.8
        )
        if prefix != "WARREN" and not has_misspelled_prefix:
            continue
        candidates = [*known]
        if rest.endswith(FILE_SUFFIX):
            candidates += [other + FILE_SUFFIX for other in known if not other.endswith((FILE_SUFFIX, "_DIR"))]
        rest = re.sub(r"^(DATABASE|REDIS)_(HOST|PORT|USER|PASSWORD|NAME)$", r"\1_URL", rest.replace("DB_", "DATABASE_"))
        closest = get_close_matches(rest, candidates, 1, cutoff=0.55)
        remedy = f"Did you mean {_PREFIX}{closest[0]}?" if closest else "See Settings in the manual."
        yield Finding("Settings", f"{name} is not a Warren setting and has no effect.", remedy)
