"""Flattens OpenAPI documents and JSON schemas to one comparable line per name."""

from collections.abc import Iterator
from typing import Any

Schema = dict[str, Any]


def flatten_openapi(document: Schema) -> Iterator[str]:
    """Yield each operation's ID, arguments, statuses and response fields."""
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            name = f"{method.upper()} {path}"
            yield name
            yield f"{name} operation ID: {operation['operationId']}"
            parameters = operation.get("parameters", [])
            arguments = {
                "properties": {one["name"]: one["schema"] for one in parameters},
                "required": [one["name"] for one in parameters if one["required"]],
            }
            yield from flatten_input(name, arguments, document)
            for content in operation.get("requestBody", {}).get("content", {}).values():
                yield from flatten_input(name, content.get("schema", {}), document, "body")
            for status, response in operation["responses"].items():
                yield from _flatten_response(f"{name} returns {status}", response, document)


def flatten_input(name: str, schema: Schema, root: Schema | None = None, prefix: str = "") -> Iterator[str]:
    """Yield a line for each type and each choice that a field accepts, so that accepting more is compatible.

    Every optional field has a line for its default, so that declaring a first default is a change too.
    """
    yield name
    for path, field, is_required in _walk_fields(root or schema, schema, prefix):
        yield f"{name} requires {path}" if is_required else f"{name} default {path}: {field.get('default')!r}"
        for variant in _list_variants(root or schema, field):
            yield from (f"{name} takes {path}: {kind}" for kind in _list_types(variant))
            choices = [variant["const"]] if "const" in variant else variant.get("enum", [])
            yield from (f"{name} takes {path} = {choice!r}" for choice in choices)


def flatten_output(name: str, schema: Schema, root: Schema | None = None) -> Iterator[str]:
    """Yield one line for each field with all its types, so that returning another type is incompatible."""
    for path, field, _ in _walk_fields(root or schema, schema, ""):
        variants = _list_variants(root or schema, field)
        yield f"{name} {path}: {'|'.join(sorted({kind for one in variants for kind in _list_types(one)}))}"


def _flatten_response(name: str, response: Schema, document: Schema) -> Iterator[str]:
    if not response.get("content"):
        yield name
    for media_type, content in response.get("content", {}).items():
        # All operations share the error fields, which are listed once.
        is_error = media_type == "application/problem+json"
        yield f"{name} {'error' if is_error else media_type}"
        yield from flatten_output("error" if is_error else name, content.get("schema", {}), document)


def _walk_fields(
    root: Schema, schema: Schema, prefix: str, parents: tuple[Schema, ...] = ()
) -> Iterator[tuple[str, Schema, bool]]:
    """Yield each nested field's path, its schema and whether it is required."""
    for variant in _list_variants(root, schema):
        if variant in parents:  # a recursive schema
            continue
        for keyword, suffix in (("items", "[]"), ("additionalProperties", ".*")):
            if isinstance(variant.get(keyword), dict):
                yield from _walk_fields(root, variant[keyword], prefix + suffix, (*parents, variant))
        for name, field in variant.get("properties", {}).items():
            path = f"{prefix}.{name}" if prefix else name
            yield path, field, name in variant.get("required", [])
            yield from _walk_fields(root, field, path, (*parents, variant))


def _list_variants(root: Schema, schema: Schema) -> list[Schema]:
    if reference := schema.get("$ref"):
        schema = root
        for key in reference.split("/")[1:]:
            schema = schema[key]
    parts = [part for keyword in ("anyOf", "oneOf", "allOf") for part in schema.get(keyword, [])]
    own = [schema] if "properties" in schema or not parts else []
    return own + [variant for part in parts for variant in _list_variants(root, part)]


def _list_types(schema: Schema) -> list[str]:
    types = schema.get("type", "any")
    return types if isinstance(types, list) else [types]
