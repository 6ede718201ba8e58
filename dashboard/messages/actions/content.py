"""Audited actions on the rules and schemas that mask and decode message bodies, and on the trace link.

Each action requires the administrator role on all brokers.
"""

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any

from django.db import IntegrityError, transaction
from django.db.models import ProtectedError

from brokers.core.units.plurals import format_count_with_noun, pluralize
from brokers.messages.content.decoding.values import SchemaError
from brokers.messages.content.masking.detectors import DETECTORS
from brokers.messages.content.masking.presets import PERSONAL_DATA_RULES
from brokers.messages.content.masking.rules import RuleError, validate_masking_rule
from brokers.messages.content.models import BodyFormat, BodySchema, DecodingRule, FailureMapping, MaskingRule, TraceLink
from brokers.messages.content.trace_links import TraceTemplateError, validate_trace_template
from brokers.messages.content.uploads import read_uploaded_schema
from brokers.rabbitmq.libraries.mapping import FIELD_PATH, FieldPaths
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.rights import Role


class InvalidFieldError(ActionRefusedError):
    """The value of `field` is invalid. Nothing was changed."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(message)
        self.field = field


def add_masking_rule(actor: Actor, kind: str, pattern: str) -> MaskingRule:
    """Add a masking rule. Raises InvalidFieldError."""
    with _audit_action(actor, "masking_rule.add", pattern, kind=kind):
        try:
            validate_masking_rule(kind, pattern)
        except RuleError as error:
            raise InvalidFieldError("pattern", str(error)) from error
        rule, created = MaskingRule.objects.get_or_create(kind=kind, pattern=pattern)
        if not created:
            raise InvalidFieldError("pattern", "This rule already exists.")
    return rule


def list_missing_personal_data_rules() -> list[tuple[str, str]]:
    """Return the rules for personal data that haven't been added yet, as (kind, pattern) pairs."""
    existing = set(MaskingRule.objects.values_list("kind", "pattern"))
    return [rule for rule in PERSONAL_DATA_RULES if rule not in existing]


def add_personal_data_rules(actor: Actor) -> int:
    """Add the rules for personal data that are missing, and return how many."""
    missing = list_missing_personal_data_rules()
    with _audit_action(
        actor, "masking_rule.add", "Personal data", patterns=[pattern for _, pattern in missing]
    ) as done:
        rules = [MaskingRule(kind=kind, pattern=pattern) for kind, pattern in missing]
        MaskingRule.objects.bulk_create(rules, ignore_conflicts=True)
        done.detail = f"Added {len(rules)} {pluralize('rule', len(rules))}."
    return len(rules)


def delete_masking_rule(actor: Actor, rule: MaskingRule) -> None:
    with _audit_action(actor, "masking_rule.delete", rule.pattern, kind=rule.kind):
        MaskingRule.objects.filter(pk=rule.pk).delete()


def describe_masking_rule(kind: str, pattern: str) -> str:
    return DETECTORS[pattern].label if kind == MaskingRule.Kind.DETECTOR else pattern


def save_schema(actor: Actor, name: str, files: Mapping[str, bytes]) -> BodySchema:
    """Save a schema for decoding message bodies, replacing any schema with the same name. Raises InvalidFieldError."""
    with _audit_action(actor, "schema.save", name, files=list(files)[:20]) as done:
        try:
            upload = read_uploaded_schema(files)
        except SchemaError as error:
            raise InvalidFieldError("files", str(error)) from error
        digest = hashlib.sha256(upload.content).hexdigest()
        fields = {"format": upload.format, "content": upload.content, "digest": digest, "types": upload.types}
        with transaction.atomic():
            schema, created = BodySchema.objects.update_or_create(name=name, defaults=fields)
            _check_schema_has_types_used_by_rules(schema, schema.rules.all())
        count = len(upload.types)
        done.detail = (
            f"{'Added' if created else 'Replaced'} the schema, which has {format_count_with_noun(count, 'type')}."
        )
    return schema


def _check_schema_has_types_used_by_rules(schema: BodySchema, rules: Iterable[DecodingRule]) -> None:
    for rule in rules:
        if rule.format != schema.format or rule.type_name not in schema.types:
            message = f"A decoding rule uses {rule.type_name}, which these files don't define. Delete the rule first."
            raise InvalidFieldError("files", message)


def delete_schema(actor: Actor, schema: BodySchema) -> None:
    """Delete a schema. Raises ActionRefusedError if a decoding rule uses it."""
    with _audit_action(actor, "schema.delete", schema.name):
        try:
            BodySchema.objects.filter(pk=schema.pk).delete()
        except (ProtectedError, IntegrityError) as error:
            raise ActionRefusedError("Decoding rules use this schema. Delete the rules first.") from error


def add_decoding_rule(
    actor: Actor, match: str, pattern: str, body_format: str, schema_name: str = "", type_name: str = ""
) -> DecodingRule:
    """Add a decoding rule. Raises InvalidFieldError."""
    intent = {"match": match, "format": body_format, "schema": schema_name, "type": type_name}
    with _audit_action(actor, "decoding_rule.add", pattern, **intent), transaction.atomic():
        schema = BodySchema.objects.select_for_update().filter(name=schema_name).first()
        if (schema_name or type_name) and (schema is None or schema.format != body_format):
            label = BodyFormat(body_format).label
            raise InvalidFieldError("schema_name", f"There is no {label} schema named “{schema_name}”.")
        if schema is not None and type_name not in schema.types:
            raise InvalidFieldError("type", f"The schema does not define the type “{type_name}”.")
        rule, created = DecodingRule.objects.get_or_create(
            match=match, pattern=pattern, defaults={"format": body_format, "schema": schema, "type_name": type_name}
        )
        if not created:
            raise InvalidFieldError("pattern", "A rule with this pattern already exists.")
    return rule


def delete_decoding_rule(actor: Actor, rule: DecodingRule) -> None:
    with _audit_action(
        actor, "decoding_rule.delete", rule.pattern, match=rule.match, format=rule.format, type=rule.type_name
    ):
        DecodingRule.objects.filter(pk=rule.pk).delete()


def save_failure_mapping(actor: Actor, pattern: str, paths: FieldPaths, mapping_id: int | None = None) -> None:
    """Add a failure mapping, or change the one with `mapping_id`. Raises InvalidFieldError."""
    fields = paths._asdict()
    with _audit_action(actor, "failure_mapping.save", pattern, fields=fields):
        if not any(paths):
            raise InvalidFieldError("error", "Enter at least one header or body field.")
        for name, path in fields.items():
            if path and not FIELD_PATH.fullmatch(path):
                raise InvalidFieldError(
                    name, "Enter header.NAME or body.PATH, such as header.x-reason or body.meta.error."
                )
        try:
            with transaction.atomic():
                FailureMapping(pk=mapping_id, pattern=pattern, **fields).save()
        except IntegrityError as error:
            raise InvalidFieldError("pattern", "A mapping with this pattern already exists.") from error


def delete_failure_mapping(actor: Actor, mapping: FailureMapping) -> None:
    with _audit_action(actor, "failure_mapping.delete", mapping.pattern):
        FailureMapping.objects.filter(pk=mapping.pk).delete()


def save_trace_link(actor: Actor, url_template: str) -> None:
    """Set the trace link's URL template. An empty template removes the link. Raises InvalidFieldError."""
    # Only a valid template is audited, because an invalid one may contain a password.
    with _audit_action(actor, "trace_link.save", "Trace link") as done:
        if url_template:
            try:
                validate_trace_template(url_template)
            except TraceTemplateError as error:
                raise InvalidFieldError("url_template", str(error)) from error
        TraceLink.objects.update_or_create(pk=1, defaults={"url_template": url_template})
        done.detail = f"Set the URL template to {url_template}" if url_template else "Removed the trace link."


def _audit_action(actor: Actor, action: str, subject: str, **intent: Any) -> AbstractContextManager[AuditedAction]:
    return act(actor, action, needs=Role.ADMINISTRATOR, subject=subject, intent=intent)
