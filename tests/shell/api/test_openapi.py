"""The OpenAPI document is valid and matches the routes."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from enum import Enum
from typing import Any, get_args

import pytest
from django.urls import URLPattern
from ninja.operation import Operation
from openapi_spec_validator import OpenAPIV31SpecValidator
from pydantic import BaseModel, WithJsonSchema

from brokers.registry.credentials import SECRETS
from dashboard.operations.api.operations import CONFIRMATION_FIELDS
from dashboard.shell.api import urls
from tests.shell.api.conftest import Api

pytestmark = pytest.mark.django_db


@pytest.fixture
def document(admin: Api) -> dict[str, Any]:
    found: dict[str, Any] = admin.get("/openapi.json")
    return found


def operations(document: dict[str, Any]) -> Iterator[tuple[str, str, dict[str, Any]]]:
    for path, item in document["paths"].items():
        for method, operation in item.items():
            yield path, method, operation


@pytest.mark.slow
def test_openapi_document_is_valid(document: dict[str, Any]) -> None:
    assert document["openapi"].startswith("3.1")
    assert [error.message for error in OpenAPIV31SpecValidator(document).iter_errors()] == []


def test_document_covers_exactly_the_existing_routes(admin: Api, document: dict[str, Any]) -> None:
    routes = set()
    for pattern in urls.urlpatterns:
        assert isinstance(pattern, URLPattern)
        if pattern.name == "nothing_here":
            continue
        path = re.sub(r"<(?:\w+:)?(\w+)>", r"{\1}", str(pattern.pattern))
        # An unsupported method returns the supported ones in the Allow header.
        allowed = admin.call("TRACE", "/" + re.sub("{.*?}", "1", path)).headers["Allow"]
        routes |= {(f"/api/v1/{path}", method.strip().lower()) for method in allowed.split(",")}
    assert routes == {(path, method) for path, method, _ in operations(document)}


def test_every_operation_documents_its_errors_parameters_and_security(document: dict[str, Any]) -> None:
    ids = []
    for path, method, operation in operations(document):
        ids.append(operation["operationId"])
        assert operation["summary"], path
        assert operation["description"].endswith("."), path
        assert operation["security"] == [{"Person": []}], path
        assert {parameter["name"] for parameter in operation["parameters"] if parameter["in"] == "path"} == set(
            re.findall(r"{(\w+)}", path)
        )
        for status, answer in operation["responses"].items():
            if int(status) >= 400:
                assert list(answer["content"]) == ["application/problem+json"], (path, method)
        assert {"401", "500"} <= set(operation["responses"])
        names_object = "{" in path or "broker_id" in {parameter["name"] for parameter in operation["parameters"]}
        assert ("404" in operation["responses"]) == names_object or method != "get"
        assert ("413" in operation["responses"]) == (method != "get")
    assert len(ids) == len(set(ids))
    assert document["components"]["securitySchemes"]["Person"]["scheme"] == "bearer"


def test_secret_fields_are_marked_write_only(document: dict[str, Any]) -> None:
    for name in ("BrokerNew", "BrokerChange"):
        fields = document["components"]["schemas"][name]["properties"]
        written = {field for field, said in fields.items() if said.get("writeOnly")}
        assert written == set(SECRETS)
    answered = json.dumps(document["components"]["schemas"]["BrokerFull"])
    assert not re.search(rf'"({"|".join(SECRETS)}|sealed)"', answered)


def api_operations() -> list[Operation]:
    views = [view for router in urls.api._get_bound_routers() for view in router.path_operations.values()]
    return [operation for view in views for operation in view.operations]


def test_operation_ids_do_not_depend_on_function_names() -> None:
    assert [operation.path for operation in api_operations() if not operation.operation_id] == []


def test_schema_names_are_unique() -> None:
    """Two classes with the same name would share one schema in the document."""
    classes: defaultdict[str, set[type]] = defaultdict(set)

    def collect(hint: Any) -> None:
        if any(isinstance(extra, WithJsonSchema) for extra in getattr(hint, "__metadata__", ())):
            return
        if isinstance(hint, type) and issubclass(hint, Enum | BaseModel) and hint not in classes[hint.__name__]:
            classes[hint.__name__].add(hint)
            for field in getattr(hint, "model_fields", {}).values():
                collect(field.rebuild_annotation())
        for argument in get_args(hint):
            collect(argument)

    for operation in api_operations():
        for wrapper in (*operation.models, *operation.response_models.values()):
            for field in getattr(wrapper, "model_fields", {}).values():
                collect(field.rebuild_annotation())
    assert len(classes) > 100
    assert {name: same for name, same in classes.items() if len(same) > 1} == {}


def test_patch_fields_have_no_defaults(document: dict[str, Any]) -> None:
    for name in ("BrokerChange", "VhostSet"):
        fields = document["components"]["schemas"][name]["properties"]
        assert {field for field, schema in fields.items() if "default" in schema} <= set(CONFIRMATION_FIELDS)


def test_document_avoids_the_const_keyword(document: dict[str, Any]) -> None:
    """openapi-python-client raises on a union with a `const`."""
    text = json.dumps(document)
    assert '"const":' not in text
    assert '"enum": ["never"]' in text
