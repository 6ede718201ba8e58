"""Turns exceptions in API endpoints into error responses."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse
from ninja import NinjaAPI
from ninja.errors import HttpError, ValidationError

from brokers.messages.errors import ContentUnavailableError
from brokers.registry.services import InvalidBrokerError
from dashboard.accounts.audit import ActionRefusedError
from dashboard.core.api.errors import ProblemError, build_error_response


def install_error_handlers(api: NinjaAPI) -> None:
    """Register handlers that turn known exceptions into RFC 9457 error responses.

    Any other exception propagates to Django so that it is logged, and the client gets a generic 500 response.
    """
    handle = api.exception_handler
    handle(ProblemError)(lambda _, error: build_error_response(error.status, error.detail, error.errors, error.headers))
    handle(Http404)(lambda _, error: build_error_response(404, str(error)))
    handle(PermissionDenied)(lambda _, error: build_error_response(403, str(error)))
    handle(ActionRefusedError)(lambda _, error: build_error_response(409, str(error)))
    handle(ContentUnavailableError)(lambda _, error: build_error_response(409, error.detail))
    handle(InvalidBrokerError)(lambda _, error: build_error_response(422, errors=error.errors))
    handle(ValidationError)(_handle_validation_error)
    # Ninja raises this for missing authentication and for invalid JSON.
    handle(HttpError)(
        lambda _, error: build_error_response(
            error.status_code, "The request body is not valid JSON." if error.status_code == 400 else ""
        )
    )
    handle(Exception)(_reraise_error)


def _handle_validation_error(_request: HttpRequest, error: ValidationError) -> HttpResponse:
    errors: dict[str, str] = {}
    for fault in error.errors:
        place, *path = fault["loc"]
        name = _get_invalid_field_name(str(place), [str(part) for part in path])
        errors.setdefault(name, describe_validation_error(fault))
    return build_error_response(422, errors=errors)


def _get_invalid_field_name(place: str, path: list[str]) -> str:
    """Return the field name to show to the client, given the location of a validation error."""
    if place == "body":
        return ".".join(path[1:]) or "body"
    # The path of a repeated parameter ends with an index.
    return next((part for part in path if part != place), place)


def _reraise_error(_request: HttpRequest, error: Exception) -> HttpResponse:
    raise error


def describe_validation_error(error: Mapping[str, Any]) -> str:
    """Return a user-facing message for a Pydantic error."""
    context: Mapping[str, Any] = error.get("ctx") or {}
    kind = str(error["type"])
    if kind in {"literal_error", "enum"}:
        return f"Must be one of: {context['expected']}."
    if kind in _BOUNDS:
        return _BOUNDS[kind].format(**{name: _format_numeric_limit(bound) for name, bound in context.items()})
    if kind == "value_error":
        return str(context.get("error") or error["msg"])
    return _KINDS.get(kind, f"Invalid value: {error['msg']}.")


def _format_numeric_limit(bound: object) -> object:
    """Format a float limit for display, such as `2,678,400` for 2678400.0."""
    return f"{bound:,.10g}" if isinstance(bound, float) else bound


_KINDS = {
    "missing": "Required.",
    "extra_forbidden": "Unknown field.",
    "int_type": "Enter a whole number.",
    "int_parsing": "Enter a whole number.",
    "int_parsing_size": "The number is too large.",
    "int_from_float": "Enter a whole number.",
    "float_type": "Enter a number.",
    "float_parsing": "Enter a number.",
    "finite_number": "Enter a finite number.",
    "bool_type": "Enter true or false.",
    "bool_parsing": "Enter true or false.",
    "string_type": "Enter text.",
    "string_unicode": "The text contains invalid Unicode (a lone surrogate).",
    "list_type": "Enter a list.",
    "dict_type": "Enter a JSON object.",
    "model_type": "Enter a JSON object.",
    "model_attributes_type": "Enter a JSON object.",
}
_BOUNDS = {
    "greater_than_equal": "Must be at least {ge}.",
    "less_than_equal": "Must be at most {le}.",
    "greater_than": "Must be greater than {gt}.",
    "string_too_long": "Must have at most {max_length} characters.",
    "string_too_short": "Must have at least {min_length} characters.",
    "too_long": "Must have at most {max_length} items.",
}
