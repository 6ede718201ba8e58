"""Builds the parts of the OpenAPI document that endpoints add themselves."""

from collections.abc import Mapping
from typing import Any

from dashboard.core.api.errors import CONTENT_TYPE, DEFAULT_DETAILS


def remove_field_default(field: dict[str, Any]) -> None:
    """Otherwise, a generated client would send the default for an omitted field, and overwrite the stored value."""
    field.pop("default", None)


def build_openapi_media_types(kinds: Mapping[str, str]) -> dict[str, Any]:
    """Build the OpenAPI `content` object for a non-JSON response. `kinds` maps media types to descriptions."""
    return {"content": {kind: {"schema": {"type": "string", "description": says}} for kind, says in kinds.items()}}


def build_openapi_file_response(kinds: Mapping[str, str]) -> dict[str, Any]:
    """Build the `openapi_extra` of a route that returns only a file."""
    return {"responses": {200: {"description": "OK", **build_openapi_media_types(kinds)}}}


def build_openapi_error_response(status: int) -> dict[str, Any]:
    return {
        "description": DEFAULT_DETAILS[status],
        "content": {CONTENT_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}},
    }
