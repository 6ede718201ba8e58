"""No request silently ignores a field or parameter: a misspelled `dry_run` would otherwise run the action."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.test import RequestFactory

from dashboard.core.api.errors import ProblemError
from dashboard.shell.api.openapi import build_openapi_document
from dashboard.shell.api.urls import api


def lenient_objects(schemas: dict[str, Any], schema: Any, place: str) -> Iterator[str]:
    """Yield every object with named fields that accepts other fields too."""
    if isinstance(schema, list):
        for item in schema:
            yield from lenient_objects(schemas, item, place)
    elif isinstance(schema, dict):
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            yield from lenient_objects(schemas, schemas[name], f"{place} {name}")
        if "properties" in schema and schema.get("additionalProperties") is not False:
            yield place
        yield from lenient_objects(schemas, list(schema.values()), place)


def test_every_request_body_rejects_unknown_fields() -> None:
    described = build_openapi_document(api)
    bodies = {
        f"{method.upper()} {path}": operation["requestBody"]
        for path, operations in described["paths"].items()
        for method, operation in operations.items()
        # Operations check unknown fields themselves: see tests/operations/test_extra_fields.py.
        if "requestBody" in operation and "/operations/" not in path
    }
    assert len(bodies) > 30
    schemas = described["components"]["schemas"]
    assert [found for name, body in bodies.items() for found in lenient_objects(schemas, body, name)] == []


def test_every_endpoint_rejects_undocumented_query_parameters(rf: RequestFactory) -> None:
    documented = {
        operation["operationId"]: sorted(item["name"] for item in operation["parameters"] if item["in"] == "query")
        for operations in build_openapi_document(api)["paths"].values()
        for operation in operations.values()
    }
    views = {
        operation.operation_id: operation.view_func
        for router in api._get_bound_routers()
        for path in router.path_operations.values()
        for operation in path.operations
    }
    for operation_id, names in documented.items():
        with pytest.raises(ProblemError) as raised:
            views[operation_id](rf.get("/", dict.fromkeys([*names, "misspelled"], "1")))
        hint = f"Valid parameters: {', '.join(names)}." if names else "This endpoint has no query parameters."
        assert raised.value.errors == {"misspelled": f"Unknown parameter. {hint}"}, operation_id
