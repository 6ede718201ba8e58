"""Decides whether an operation's unknown request fields can be ignored."""

import json
import re
from collections.abc import Callable, Collection
from difflib import SequenceMatcher
from typing import Final

from django.http import HttpRequest
from pydantic import ConfigDict

from dashboard.common.confirmations.api import Confirmable
from dashboard.core.api.errors import ProblemError

_MAX_FIELDS: Final = 500
_MAX_NAME_LENGTH: Final = 80
# RabbitMQ's conditions for a delete. Ignoring one would delete what the caller meant to keep.
_CONDITIONS: Final = frozenset({"ifunused", "ifempty"})
# These fields only describe a request. Any other field, such as `limit` or `reason`, could be meant to narrow a delete.
_ANNOTATION: Final = re.compile(
    r"(comment|note|description|ticket|owner|team)s?|(request|correlation|trace|ticket)id|(created|requested)by"
)


class OperationBody(Confirmable):
    """The body of an operation. Its view must call `check_extra_fields`."""

    model_config = ConfigDict(extra="ignore")


def check_extra_fields(request: HttpRequest, body: OperationBody, can_delete_messages: Callable[[], bool]) -> list[str]:
    """Return a warning for each unknown field. Raises ProblemError (422) if ignoring one is unsafe."""
    document, known = json.loads(request.body), type(body).model_fields
    if not isinstance(document, dict):
        raise ProblemError(422, errors={"body": "Enter a JSON object."})
    unknown = [name[:_MAX_NAME_LENGTH].encode(errors="replace").decode() for name in document if name not in known]
    if len(unknown) > _MAX_FIELDS:
        raise ProblemError(422, errors={"body": f"The body has more than {_MAX_FIELDS} unknown fields."})
    errors = {}
    doubtful = [name for name in unknown if not _is_harmless(name, document.get(name, True))]
    for name in unknown:
        if name in doubtful and _normalize(name) in _CONDITIONS:
            errors[name] = f"`{name}` is not supported. Use `dry_run` to see what the operation affects."
        elif intended := find_intended_field(name, known, body.model_fields_set):
            errors[name] = f"Unknown field `{name}`. Did you mean `{intended}`?"
    if doubtful and not errors and can_delete_messages():
        errors = {name: f"Unknown field `{name}`. Remove it: this operation can delete messages." for name in doubtful}
    if errors:
        raise ProblemError(422, errors=errors)
    return [f"Unknown field `{name}` was ignored." for name in unknown]


def _is_harmless(name: str, value: object) -> bool:
    """Return whether an unknown field is an annotation or a disabled condition."""
    return not value if _normalize(name) in _CONDITIONS else bool(_ANNOTATION.fullmatch(_normalize(name)))


def find_intended_field(name: str, known: Collection[str], sent: Collection[str]) -> str | None:
    """Return the known field that `name` misspells, if any. A field that wasn't sent is matched more loosely."""
    typed, scores = _normalize(name), {}
    for field in known:
        real, stem = _normalize(field), typed.removesuffix("s")
        score = 1.0 if sorted(typed) == sorted(real) else SequenceMatcher(None, typed, real).ratio()
        # Such as `args` for `arguments`, and `exchange_type` for `type`.
        is_variant = (len(typed) >= 4 and real.startswith(stem)) or typed.endswith(real)
        is_variant |= field == "routing_key" and typed in {"key", "bindingkey"}
        if score >= 0.8 or (field not in sent and (score >= 0.75 or is_variant)):
            scores[field] = score
    return max(scores, key=scores.__getitem__, default=None)


def _normalize(name: str) -> str:
    return re.sub(r"[\W_]", "", name.lower())
