"""Reads WARREN_* settings from the environment, or from the files that WARREN_*_FILE variables point to."""

import os
import re
from collections.abc import Mapping
from pathlib import Path

from django.core.exceptions import ImproperlyConfigured

from brokers.core.units.quantities import parse_whole_quantity

FILE_SUFFIX = "_FILE"
# The last word of a setting's name is its unit. WARREN_LEAST_ROOM_MB is in MiB.
_UNITS = {"SECONDS": "seconds", "MINUTES": "minutes", "HOURS": "hours", "DAYS": "days", "MB": "MiB"}
_MAX_FILE_BYTES = 2**20
# Kubernetes adds these variables for each Service whose name starts with "warren".
_SERVICE_LINK = re.compile(r"WARREN(_\w+)?_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)")


def get_text(name: str, default: str = "") -> str:
    """Return a setting, or `default` if it is unset or empty. Docker Compose passes unset variables as empty."""
    value = os.environ.get(name, "")
    if is_kubernetes_service_variable(name, value):
        value = ""
    path = os.environ.get(name + FILE_SUFFIX)
    if path and value:
        raise ImproperlyConfigured(f"Both {name} and {name}{FILE_SUFFIX} are set. Remove one of them.")
    return _read_setting_file(name + FILE_SUFFIX, path) if path else value or default


def get_bool(name: str, default: bool) -> bool:
    value = get_text(name, "1" if default else "0").strip().lower()
    if value in {"1", "true", "yes", "on"}:
        return True
    if value in {"0", "false", "no", "off", "f", "n", "none", "disable", "disabled", ""}:
        return False
    # Treating a typo as false would silently disable a control such as WARREN_HTTPS.
    raise ImproperlyConfigured(f"{name} is {value!r}; it must be 1 or 0 (or true or false).")


def get_int(name: str, default: int) -> int:
    return parse_int_setting(name, get_text(name, str(default)))


def parse_int_setting(name: str, value: str) -> int:
    """Parse a number in the unit that the setting's name ends with, so that `2d` is 48 in WARREN_HISTORY_HOURS."""
    try:
        return parse_whole_quantity(value, _UNITS.get(name.rpartition("_")[2], ""))
    except ValueError as error:
        raise ImproperlyConfigured(f"{name} is {value!r}; it must be a whole number. {error}") from error


def get_settings_by_prefix(*prefixes: str) -> Mapping[str, str]:
    """Return all settings whose names start with one of the prefixes."""
    names = {name.removesuffix(FILE_SUFFIX) for name in os.environ if name.startswith(prefixes)}
    return {name: get_text(name) for name in names}


def is_kubernetes_service_variable(name: str, value: str) -> bool:
    """A Service named "warren" makes Kubernetes set variables such as WARREN_PORT=tcp://10.0.0.7:8000."""
    is_port = name.endswith("_PORT") and value.startswith(("tcp://", "udp://", "sctp://"))
    return is_port or _SERVICE_LINK.fullmatch(name) is not None


def override_variable(name: str, value: str) -> None:
    """Set an environment variable, and unset its `_FILE` counterpart so that the new value is used."""
    os.environ.pop(name + FILE_SUFFIX, None)
    os.environ[name] = value


def make_file_paths_absolute() -> None:
    """Make the paths in WARREN_*_FILE variables absolute, so that they still work if the working directory changes."""
    for name, path in os.environ.items():
        if name.startswith("WARREN_") and name.endswith(FILE_SUFFIX) and path:
            # Not resolve(): Kubernetes updates a mounted Secret by replacing a symbolic link.
            os.environ[name] = str(Path(path).absolute())


def _read_setting_file(name: str, path: str) -> str:
    try:
        with Path(path).open("rb") as file:
            content = file.read(_MAX_FILE_BYTES + 1)
        value = content.decode("utf-8-sig").rstrip("\r\n")
    except OSError as error:
        # The path is left out: a common mistake is to put the secret itself in this variable.
        raise ImproperlyConfigured(f"Can't read the file in {name}: {error.strerror}.") from None
    except UnicodeDecodeError:
        raise ImproperlyConfigured(f"{path} ({name}) is not UTF-8 text.") from None
    if len(content) > _MAX_FILE_BYTES:
        raise ImproperlyConfigured(f"{path} ({name}) is larger than 1 MiB. Check the path.")
    if not value.strip():
        # Falling back to the default would silently start with a new database or new keys.
        raise ImproperlyConfigured(f"{path} ({name}) is empty. Write the value to the file, or unset {name}.")
    return value
