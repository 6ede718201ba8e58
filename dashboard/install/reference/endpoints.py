"""Generates the API endpoint reference from the OpenAPI document."""

from collections import defaultdict
from typing import Any

from dashboard.install.reference.markdown import render_page, render_table
from dashboard.shell.api.urls import api

_INTRODUCTION = (
    "Paths are relative to `/api/v1`. Required parameters are **bold**. `/api/v1/openapi.json` describes every "
    "parameter and response, and [API conventions](integrate/api-conventions.md) covers authentication and conventions."
)


def render_endpoint_reference() -> str:
    document: dict[str, Any] = api.get_openapi_schema(path_prefix="/")
    rows_by_tag = defaultdict(list)
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            description = (operation.get("description") or operation["summary"]).split("\n\n")[0]
            parameters = _format_parameters(operation, document["components"]["schemas"])
            rows_by_tag[operation["tags"][0]].append((f"`{method.upper()} {path}`", description, parameters))
    blocks = [_INTRODUCTION]
    for tag, rows in sorted(rows_by_tag.items(), key=lambda item: item[0].lower()):
        blocks += [f"## {tag[0].upper()}{tag[1:]}", render_table(("Endpoint", "Description", "Parameters"), rows)]
    return render_page("API endpoints", *blocks)


def _format_parameters(operation: dict[str, Any], schemas: dict[str, Any]) -> str:
    """List the query parameters and the fields of the JSON body."""
    query = {item["name"]: item.get("required") for item in operation.get("parameters", ()) if item["in"] == "query"}
    schema = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    schema = schema.get("anyOf", [schema])[0]
    if "$ref" in schema:
        schema = schemas[schema["$ref"].rpartition("/")[2]]
    body = {name: name in schema.get("required", ()) for name in schema.get("properties", ())}
    return "<br>".join(
        f"{label}: " + ", ".join(f"**`{name}`**" if required else f"`{name}`" for name, required in names.items())
        for label, names in (("Query", query), ("Body", body))
        if names
    )
