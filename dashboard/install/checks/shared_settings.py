"""Checks that all of Warren's processes use the same settings.

Only hashes are compared, so that secret values are not exposed.
"""

from collections.abc import Mapping

from django.conf import settings
from django.utils.crypto import salted_hmac

from dashboard.install.command_help import get_version_string

KEYS = "the first key in WARREN_SECRET_KEYS"


def compute_setting_digests() -> dict[str, str]:
    """Return a hash of each setting that must be the same in all processes, keyed by display name."""
    values = {
        KEYS: "",
        "the Warren version": get_version_string(),
        "the first origin in WARREN_TRUSTED_ORIGINS": settings.PUBLIC_URL,
        "the outbound proxy": repr(settings.WARREN_OUTBOUND_PROXY),
    }
    for name in ("AUDIT_FORWARD", "BASE_PATH", "HEARTBEAT_URL", "HISTORY_HOURS", "NOTIFY_NETWORKS", "REMIND_HOURS"):
        values[f"WARREN_{name}"] = repr(getattr(settings, f"WARREN_{name}"))
    if settings.WARREN_DEMO:
        # The demo adds a network and an origin for its own processes.
        del values["WARREN_NOTIFY_NETWORKS"], values["the first origin in WARREN_TRUSTED_ORIGINS"]
    return {name: salted_hmac(name, value, algorithm="sha256").hexdigest()[:16] for name, value in values.items()}


def find_differing_settings(reported: Mapping[str, str]) -> list[str]:
    """Return the names of the settings that differ from another process's hashes in `reported`."""
    different = [name for name, digest in compute_setting_digests().items() if reported.get(name, digest) != digest]
    # The digests depend on the key, so nothing else can be compared if the key differs.
    return [KEYS] if KEYS in different else different
