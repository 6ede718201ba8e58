"""API endpoints for masking rules, schemas, decoding rules and the trace link."""

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any, Literal

from django.http import HttpRequest
from django.shortcuts import get_object_or_404
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.messages.content.masking.detectors import DETECTORS
from brokers.messages.content.models import BodySchema, DecodingRule, MaskingRule
from brokers.messages.content.settings import load_trace_url_template
from brokers.messages.content.trace_links import MAX_TEMPLATE_LENGTH
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError, text_from_json
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.messages.actions import content as acting

router = Router(tags=["decoding and masking"])
Format = Literal["protobuf", "avro", "messagepack", "cbor"]


class NewMaskingRule(StrictSchema):
    """A masking rule to add."""

    kind: Literal["field", "path", "detector", "regex"]
    pattern: Text = Field(
        min_length=1,
        max_length=500,
        description=f"A field name, a path, an RE2 expression, or one of these detectors: {', '.join(DETECTORS)}.",
    )


class SavedMaskingRule(Schema):
    """A masking rule."""

    id: int
    kind: str
    pattern: str


class AddedRules(Schema):
    """The number of rules that were added."""

    added: int


class SchemaUpload(StrictSchema):
    """The files of one schema."""

    name: Text = Field(min_length=1, max_length=100, description="An existing schema with this name is replaced.")
    files: dict[str, str | dict[str, str]] = Field(
        description='The content of each file, by path. Send a descriptor set as `{"base64": "…"}`.'
    )


class SavedSchema(Schema):
    """A Protobuf or Avro schema."""

    id: int
    name: str
    format: str
    types: list[str] = Field(description="The full names of the message types.")
    updated_at: Moment


class NewDecodingRule(StrictSchema):
    """A decoding rule to add."""

    match: Literal["message_type", "content_type", "queue"]
    pattern: Text = Field(min_length=1, max_length=255, description="A glob, such as `orders.*`.")
    format: Format
    schema_name: Text = Field("", max_length=100, description="Empty to decode without a schema.")
    type: Text = Field("", max_length=500, description="The full name of a type in the schema.")


class SavedDecodingRule(Schema):
    """A decoding rule."""

    id: int
    match: str
    pattern: str
    format: str
    schema_name: str
    type: str


class TraceLinkSettings(StrictSchema):
    """The link from a message's `traceparent` header to a tracing tool."""

    url_template: Text = Field(
        max_length=MAX_TEMPLATE_LENGTH,
        description="An HTTP(S) URL with `{trace_id}`, and optionally `{span_id}`. Empty for no link.",
    )


@router.get(
    "/masking-rules", operation_id="list_masking_rules", response=Page[SavedMaskingRule], summary="List masking rules"
)
def list_masking_rules(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the masking rules. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    rules = MaskingRule.objects.all()
    return build_page(
        request, query, [SavedMaskingRule.from_orm(rule) for rule in rules[query.page_slice]], rules.count()
    )


@router.post(
    "/masking-rules", operation_id="add_masking_rule", response={201: SavedMaskingRule}, summary="Add a masking rule"
)
def add_masking_rule(request: HttpRequest, body: NewMaskingRule) -> Status[SavedMaskingRule]:
    """Add a masking rule. It takes effect immediately on all brokers.

    Requires the administrator role on all brokers.
    """
    with _convert_field_errors_to_422():
        rule = acting.add_masking_rule(get_api_actor(request), body.kind, body.pattern)
    return Status(HTTPStatus.CREATED, SavedMaskingRule.from_orm(rule))


@router.post(
    "/masking-rules/recommended",
    operation_id="add_recommended_masking_rules",
    response=AddedRules,
    summary="Mask personal data",
)
def add_recommended_masking_rules(request: HttpRequest) -> AddedRules:
    """Add the masking rules for personal data, such as names and email addresses, that don't exist yet.

    Requires the administrator role on all brokers.
    """
    return AddedRules(added=acting.add_personal_data_rules(get_api_actor(request)))


@router.delete(
    "/masking-rules/{id:rule_id}",
    operation_id="delete_masking_rule",
    response={204: None},
    summary="Delete a masking rule",
)
def delete_masking_rule(request: HttpRequest, rule_id: int) -> Status[None]:
    """Delete a masking rule. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    acting.delete_masking_rule(get_api_actor(request), get_object_or_404(MaskingRule, pk=rule_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get("/schemas", operation_id="list_schemas", response=Page[SavedSchema], summary="List schemas")
def list_schemas(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the uploaded schemas. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    schemas = BodySchema.objects.defer("content")
    return build_page(
        request, query, [_serialize_schema(schema) for schema in schemas[query.page_slice]], schemas.count()
    )


@router.post("/schemas", operation_id="upload_schema", response=SavedSchema, summary="Upload a schema")
def upload_schema(request: HttpRequest, body: SchemaUpload) -> SavedSchema:
    """Upload `.proto` files, descriptor sets or `.avsc` files. Requires the administrator role on all brokers."""
    try:
        files = {name: text_from_json(content, name) for name, content in body.files.items()}
    except InvalidMessageError as error:
        raise ProblemError(422, errors={"files": str(error)}) from error
    with _convert_field_errors_to_422():
        return _serialize_schema(acting.save_schema(get_api_actor(request), body.name, files))


@router.delete("/schemas/{id:schema_id}", operation_id="delete_schema", response={204: None}, summary="Delete a schema")
def delete_schema(request: HttpRequest, schema_id: int) -> Status[None]:
    """Delete a schema that no decoding rule uses. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    acting.delete_schema(get_api_actor(request), get_object_or_404(BodySchema, pk=schema_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get(
    "/decoding-rules",
    operation_id="list_decoding_rules",
    response=Page[SavedDecodingRule],
    summary="List decoding rules",
)
def list_decoding_rules(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the decoding rules. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    rules = DecodingRule.objects.select_related("schema").defer("schema__content")
    return build_page(
        request, query, [_serialize_decoding_rule(rule) for rule in rules[query.page_slice]], rules.count()
    )


@router.post(
    "/decoding-rules",
    operation_id="add_decoding_rule",
    response={201: SavedDecodingRule},
    summary="Add a decoding rule",
)
def add_decoding_rule(request: HttpRequest, body: NewDecodingRule) -> Status[SavedDecodingRule]:
    """Add a rule that decodes matching messages with a given format and type.

    Requires the administrator role on all brokers.
    """
    with _convert_field_errors_to_422():
        rule = acting.add_decoding_rule(
            get_api_actor(request), body.match, body.pattern, body.format, body.schema_name, body.type
        )
    return Status(HTTPStatus.CREATED, _serialize_decoding_rule(rule))


@router.delete(
    "/decoding-rules/{id:rule_id}",
    operation_id="delete_decoding_rule",
    response={204: None},
    summary="Delete a decoding rule",
)
def delete_decoding_rule(request: HttpRequest, rule_id: int) -> Status[None]:
    """Delete a decoding rule. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    acting.delete_decoding_rule(get_api_actor(request), get_object_or_404(DecodingRule, pk=rule_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get("/trace-link", operation_id="get_trace_link", response=TraceLinkSettings, summary="Get the trace link")
def get_trace_link(request: HttpRequest) -> TraceLinkSettings:
    """Get the trace link's URL template. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    return TraceLinkSettings(url_template=load_trace_url_template())


@router.put("/trace-link", operation_id="set_trace_link", response=TraceLinkSettings, summary="Set the trace link")
def set_trace_link(request: HttpRequest, body: TraceLinkSettings) -> TraceLinkSettings:
    """Set or clear the trace link's URL template. Requires the administrator role on all brokers."""
    url_template = body.url_template.strip()
    with _convert_field_errors_to_422():
        acting.save_trace_link(get_api_actor(request), url_template)
    return TraceLinkSettings(url_template=url_template)


@contextmanager
def _convert_field_errors_to_422() -> Iterator[None]:
    try:
        yield
    except acting.InvalidFieldError as error:
        raise ProblemError(422, errors={error.field: str(error)}) from error


def _serialize_schema(schema: BodySchema) -> SavedSchema:
    updated_at = format_timestamp(round(schema.updated_at.timestamp() * 1000)) or ""
    return SavedSchema(id=schema.pk, name=schema.name, format=schema.format, types=schema.types, updated_at=updated_at)


def _serialize_decoding_rule(rule: DecodingRule) -> SavedDecodingRule:
    return SavedDecodingRule(
        id=rule.pk,
        match=rule.match,
        pattern=rule.pattern,
        format=rule.format,
        schema_name=rule.schema.name if rule.schema else "",
        type=rule.type_name,
    )
