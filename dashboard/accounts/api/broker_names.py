"""Lets API clients refer to a broker by name instead of by ID.

A value that consists only of digits is always treated as an ID.
"""

import re
from collections.abc import Callable
from functools import wraps
from typing import Annotated, Any, Final

from django.http import HttpRequest
from django.http.response import HttpResponseBase
from django.urls import URLPattern, path
from pydantic import BeforeValidator, ValidationInfo, WithJsonSchema

from brokers.registry.models import Broker
from dashboard.accounts.api.auth import get_api_rights
from dashboard.core.api.raw_path import resolve_broker_id
from dashboard.core.api.schemas import Id, SentId, validate_storable_text
from dashboard.core.ids import LARGEST_ID

ID_OR_NAME: Final = {"anyOf": [{"type": "integer", "minimum": 1, "maximum": LARGEST_ID}, {"type": "string"}]}
_PATH_PARAMETER: Final = re.compile(r"<(?:\w+:)?broker_id>")


def _resolve_broker_name_to_id(value: object, info: ValidationInfo) -> object:
    if not isinstance(value, str) or (value.isascii() and value.isdigit()):
        return value
    broker_id = Broker.objects.filter(name=validate_storable_text(value)).values_list("pk", flat=True).first()
    if broker_id is None or not get_api_rights((info.context or {})["request"]).can_see_broker(broker_id):
        raise ValueError("No broker has this name, or you don't have access to the broker.")
    return broker_id


# For query parameters and for request bodies. The view gets the ID.
BrokerId = Annotated[Id, BeforeValidator(_resolve_broker_name_to_id), WithJsonSchema(ID_OR_NAME)]
SentBrokerId = Annotated[SentId, BeforeValidator(_resolve_broker_name_to_id), WithJsonSchema(ID_OR_NAME)]


def allow_broker_name_in_url(pattern: URLPattern) -> URLPattern:
    """Make a URL pattern's `broker_id` segment also accept a broker name. The view still gets an ID."""
    route, count = _PATH_PARAMETER.subn("<str:broker_id>", str(pattern.pattern))
    if not count:
        return pattern
    view: Callable[..., HttpResponseBase] = pattern.callback

    @wraps(view)
    def call_view_with_broker_id(request: HttpRequest, broker_id: str, **segments: Any) -> HttpResponseBase:
        return view(request, broker_id=resolve_broker_id(broker_id), **segments)

    return path(route, call_view_with_broker_id, name=pattern.name)
