"""Splits queue names into prefixes, and removes the generated parts of connection names."""

import re
from functools import lru_cache
from typing import Final

from brokers.core.nul_characters import replace_nul_characters
from brokers.rabbitmq.libraries.generated_names import POD_CHARACTER, UUID_FORM

_POD: Final = f"(?:-{POD_CHARACTER}{{8,10}})?-{POD_CHARACTER}{{5}}(?![0-9a-zA-Z])"
_INSTANCE: Final = re.compile(
    rf"{UUID_FORM}|{_POD}|(?<![0-9a-zA-Z])(?:(?=[a-f]*[0-9])[0-9a-f]{{6,}}|[0-9]+)(?![0-9a-zA-Z])"
)
_DEFAULT_NAME: Final = re.compile(
    r"((rabbit|caching)?ConnectionFactory|SpringAMQP|((rabbitmq|go|dotnet)-|r)stream-consumer)\b", re.IGNORECASE
)
_CLIENT_LENGTH: Final = 120
SEPARATOR: Final = "[._:/-]"
_SEPARATOR: Final = re.compile(SEPARATOR)
_POD_SUFFIX: Final = re.compile(_POD)


def list_name_prefixes(name: str) -> list[str]:
    """Return `a`, `a.b` and `a.b-c` for the name `a.b-c`."""
    return [*(name[: match.start()] for match in _SEPARATOR.finditer(name, 1)), name]


def is_default_client_name(name: str) -> bool:
    """Return whether a connection has its library's default name, which different applications share."""
    return bool(_DEFAULT_NAME.match(name))


def remove_pod_suffix(name: str) -> str:
    """Replace the random part of a Kubernetes pod's name with `*`."""
    return _POD_SUFFIX.sub("-*", name)


@lru_cache(maxsize=4096)
def normalize_client_name(connection_name: str) -> str:
    """Replace the parts of a connection name that vary between instances, such as process IDs, with `*`."""
    name = replace_nul_characters(connection_name[:_CLIENT_LENGTH])
    return _INSTANCE.sub(lambda match: "-*" if match[0].startswith("-") else "*", name)
