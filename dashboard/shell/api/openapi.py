"""Builds and serves the OpenAPI document at `/openapi.json`."""

from copy import deepcopy
from functools import cache
from typing import Any

from django.http import HttpRequest, JsonResponse
from ninja import NinjaAPI, Router

from dashboard.accounts.api.broker_names import ID_OR_NAME
from dashboard.core.api.errors import Problem
from dashboard.core.api.openapi import build_openapi_error_response, remove_field_default
from dashboard.core.config.base_path import BASE_PATH

DESCRIPTION = (
    "Monitor and manage RabbitMQ brokers through Warren. Unknown metrics are null, and `unknown` gives the "
    "reason. Times are RFC 3339 in UTC. Errors are problem details (RFC 9457)."
)

# Error statuses for all requests, for requests that name an object, and for write requests. A read can
# return 409 if it has to query a broker that is down.
_ALWAYS = (400, 401, 403, 409, 422, 500, 503)
_OF_AN_OBJECT = (404,)
_OF_A_CHANGE = (413,)


def build_openapi_router(api: NinjaAPI) -> Router:
    router = Router(tags=["description"])

    @router.get(
        "/openapi.json", operation_id="get_openapi", summary="Get the OpenAPI document", response=dict[str, Any]
    )
    def get_openapi(request: HttpRequest) -> JsonResponse:  # noqa: ARG001
        """Return the OpenAPI document for this API."""
        return JsonResponse(build_openapi_document(api))

    return router


@cache
def build_openapi_document(api: NinjaAPI) -> dict[str, Any]:
    """Return Ninja's OpenAPI document, extended with each operation's error responses."""
    schema: dict[str, Any] = deepcopy(dict(api.get_openapi_schema(path_prefix="/api/v1/")))
    if BASE_PATH:
        schema["servers"] = [{"url": BASE_PATH}]
    schema["components"]["schemas"]["Problem"] = Problem.model_json_schema()
    for path, item in schema["paths"].items():
        for method, operation in item.items():
            for parameter in operation["parameters"]:
                if (parameter["in"], parameter["name"]) == ("path", "broker_id"):
                    parameter |= {"schema": deepcopy(ID_OR_NAME), "description": "The broker's ID or name."}
            # A POST body or a query parameter can also name an object, such as an annotation's broker.
            parameters = {parameter["name"] for parameter in operation["parameters"]}
            names = "{" in path or method == "post" or "broker_id" in parameters
            statuses = {*_ALWAYS, *(_OF_AN_OBJECT if names else ()), *(() if method == "get" else _OF_A_CHANGE)}
            operation["responses"] = {str(status): answer for status, answer in operation["responses"].items()}
            for status in sorted(statuses):
                operation["responses"].setdefault(str(status), build_openapi_error_response(status))
            if method == "patch":
                _remove_request_body_defaults(schema, operation["requestBody"])
    _replace_const_with_enum(schema)
    return schema


def _remove_request_body_defaults(schema: dict[str, Any], body: dict[str, Any]) -> None:
    name = body["content"]["application/json"]["schema"]["$ref"].rpartition("/")[2]
    for field in schema["components"]["schemas"][name]["properties"].values():
        remove_field_default(field)


def _replace_const_with_enum(part: Any) -> None:
    """Write each `const` as an `enum` of one value. openapi-python-client fails on a `const` in a union."""
    if isinstance(part, dict):
        if isinstance(part.get("const"), str) and "type" in part:
            part["enum"] = [part.pop("const")]
        part = list(part.values())
    if isinstance(part, list):
        for item in part:
            _replace_const_with_enum(item)
