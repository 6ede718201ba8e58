"""Recognizes the generated parts of queue and exchange names. Names that differ only in these parts are a family."""

import re
from collections.abc import Callable, Iterator
from enum import IntEnum
from functools import lru_cache
from typing import Final, NamedTuple

from brokers.core.object_cache import cache_per_object
from brokers.rabbitmq.libraries import spring
from brokers.rabbitmq.libraries.access import UUID, escape_name


class NameOrigin(IntEnum):
    """How strongly a name suggests that it was generated for one client."""

    # A fixed name, or one with a number that may be a shard, a year or a process ID.
    CHOSEN = 0
    # A short ID that may as well be an abbreviation, as in `billing-pgsql`.
    AMBIGUOUS = 1
    # A random ID, which may as well identify a tenant or a job.
    RANDOM = 2
    # A pod's name, or a name that a library generates for each client.
    CLIENT = 3


class _Form(NamedTuple):
    """`regex` finds a generated part, and `pattern` matches its other values. In `pattern`, # is the part's length."""

    regex: str
    pattern: str
    origin: NameOrigin


_START: Final = "(?<![0-9a-zA-Z])"
_END: Final = "(?![0-9a-zA-Z])"
UUID_FORM: Final = "[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
# Kubernetes builds pod names from an alphabet without vowels.
POD_CHARACTER: Final = "[b-df-hj-np-tv-xz2-9]"
_NOT_A_POD: Final = "(?![0-9]{5}|http[s23]|html5|smtps|grpcs|mqtts|pkcs)"
_PREFIXES: Final = (r"^amq\.gen-", "^stomp-subscription-", *spring.GENERATED_NAME_PREFIXES)
_AFTER_PREFIX: Final = "|".join(f"(?<={prefix})" for prefix in _PREFIXES)

# Parts that never repeat. Usage rows are stored under these patterns, so changing a pattern splits its rows.
_UNIQUE_FORMS: Final = (
    _Form(rf"(?:{_AFTER_PREFIX})[A-Za-z0-9_-]{{16,}}\Z", "[A-Za-z0-9_-]+", NameOrigin.CLIENT),
    # MassTransit: host_process_bus_ID.
    _Form(r"^.+(?=_bus_[a-z0-9]{26}\Z)", ".+", NameOrigin.CLIENT),
    _Form(r"(?:(?<=_bus_)|(?<=_endpoint_))[a-z0-9]{26}\Z", "[a-z0-9]{26}", NameOrigin.CLIENT),
    _Form(UUID_FORM, UUID, NameOrigin.RANDOM),
    _Form(f"{_START}[0-9a-fA-F]{{16,}}{_END}", "[0-9a-fA-F]+", NameOrigin.RANDOM),
    _Form("[0-9]{10,}", "[0-9]+", NameOrigin.RANDOM),
    _Form("\ufffd+", ".+", NameOrigin.CHOSEN),
)
# The first form that matches at a position wins.
_FORMS: Final = (
    _Form("(?<=^mqtt-subscription-).+", ".+", NameOrigin.CLIENT),
    _Form(r"(?<=@).+(?=\.celery\.pidbox\Z)", ".+", NameOrigin.CLIENT),
    _Form(rf"(?<=^celeryev\.){UUID_FORM}|^{UUID_FORM}(?=\.reply\..+\.pidbox\Z)", UUID, NameOrigin.CLIENT),
    # Unlike bus queues, MassTransit's temporary endpoints need no access from other applications.
    _Form(r"^.+(?=_endpoint_[a-z0-9]{26}\Z)", ".+", NameOrigin.CLIENT),
    # oslo.messaging.
    _Form(r"(?:(?<=^reply_)|(?<=_fanout_))[0-9a-f]{32}\Z", "[0-9a-fA-F]+", NameOrigin.CLIENT),
    # A Deployment's pod.
    _Form(
        f"(?<=-)(?![0-9]+-[0-9]{{5}}){POD_CHARACTER}{{8,10}}-{POD_CHARACTER}{{5}}{_END}",
        "[a-z0-9]+-[a-z0-9]{5}",
        NameOrigin.CLIENT,
    ),
    *_UNIQUE_FORMS,
    # A Nano ID. Unlike a name in camel case, it has several capital letters that don't begin a word.
    _Form(
        rf"{_START}(?=[A-Za-z0-9_-]{{21}}\Z)(?!.*[a-z]{{6}})(?=(?:.*?[a-z0-9][A-Z](?![a-z])){{2}}).+",
        "[A-Za-z0-9_-]{21}",
        NameOrigin.AMBIGUOUS,
    ),
    # A CronJob's pod, which follows the scheduled time in minutes.
    _Form(f"(?<=-(?:29|3[0-9])[0-9]{{6}}-){POD_CHARACTER}{{5}}{_END}", f"{POD_CHARACTER}{{5}}", NameOrigin.RANDOM),
    # A DaemonSet's or Job's pod.
    _Form(f"(?<=-){_NOT_A_POD}{POD_CHARACTER}{{5}}{_END}", f"{POD_CHARACTER}{{5}}", NameOrigin.AMBIGUOUS),
    _Form(f"{_START}[0-9]{{3,}}{_END}", "[0-9]+", NameOrigin.CHOSEN),
    # A container ID or a shortened UUID.
    _Form(f"{_START}(?=[a-f]*[0-9])[0-9a-f]{{8,}}{_END}", "[0-9a-f]{#}", NameOrigin.RANDOM),
    # Letters and digits that keep alternating.
    _Form(f"{_START}(?=(?:[A-Za-z]*+[0-9]++){{3}})[A-Za-z0-9]{{10,}}", "[A-Za-z0-9]{#}", NameOrigin.AMBIGUOUS),
)
_UNIQUE_PARTS: Final = re.compile("|".join(f"({form.regex})" for form in _UNIQUE_FORMS))
_PARTS: Final = re.compile("|".join(f"({form.regex})" for form in _FORMS))
# Keeps hexadecimal digits and the characters of pod names within their alphabets.
_SHIFT: Final = str.maketrans("0123456789aebcdfABCDEFghjklmnpqrstvwxz", "1034567892eacdfbBCDEFAhjklmnpqrstvwxzg")


@cache_per_object
def find_name_origin(name: str) -> NameOrigin:
    return max((_get_form(match).origin for match in _PARTS.finditer(name)), default=NameOrigin.CHOSEN)


def is_instance_name(name: str) -> bool:
    """Return whether one name is enough to expect others of its family. An MQTT device may keep its client ID."""
    return find_name_origin(name) is NameOrigin.CLIENT and not name.startswith("mqtt-subscription-")


def get_family(name: str) -> str:
    """Return the name with `*` for each generated part, such as `celeryev.*`."""
    return _PARTS.sub("*", name)


def is_fully_generated(family: str) -> bool:
    """Return whether a family has no fixed word. Shown as it is, such as `*`, it would seem to mean every queue."""
    return "*" in family and not any(map(str.isalnum, family))


@lru_cache(maxsize=4096)
def build_family_regex(name: str, convert_rest: Callable[[str], str] = escape_name) -> str:
    """Return an unanchored regular expression for a name's family, or "" if no part of the name is generated."""
    return _build_regex(name, _PARTS.finditer(name), convert_rest)


@lru_cache(maxsize=4096)
def build_regex_for_generated_name(name: str, convert_rest: Callable[[str], str] = escape_name) -> str:
    """Like `build_family_regex`, but only for parts that never repeat, such as UUIDs."""
    return _build_regex(name, _UNIQUE_PARTS.finditer(name), convert_rest)


def vary_generated_name(name: str) -> str:
    """Return another name of the same family."""
    parts = _UNIQUE_PARTS if _UNIQUE_PARTS.search(name) else _PARTS
    return parts.sub(lambda match: match[0].translate(_SHIFT), name)


def _get_form(match: re.Match[str]) -> _Form:
    forms = _FORMS if match.re is _PARTS else _UNIQUE_FORMS
    return forms[(match.lastindex or 1) - 1]


def _build_regex(name: str, matches: Iterator[re.Match[str]], convert_rest: Callable[[str], str]) -> str:
    parts = []
    position = 0
    for match in matches:
        parts.append(convert_rest(name[position : match.start()]))
        parts.append(_get_form(match).pattern.replace("#", str(len(match[0]))))
        position = match.end()
    return "".join([*parts, convert_rest(name[position:])]) if parts else ""
