"""Loads the current body schemas, decoding rules, masking rules, failure mappings and trace link.

They are read from the database on every call, so all processes see changes immediately. Only the result of compiling
them is cached.
"""

from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from hashlib import blake2b
from typing import Final

from brokers.messages.content.decoding.avro import AvroSchema
from brokers.messages.content.decoding.protobuf import ProtobufSchema
from brokers.messages.content.decoding.selection import Decoder, Decoders, Schema
from brokers.messages.content.masking.presets import DEFAULT_RULES
from brokers.messages.content.masking.rules import Rules
from brokers.messages.content.models import BodyFormat, BodySchema, DecodingRule, FailureMapping, MaskingRule, TraceLink
from brokers.rabbitmq.libraries.mapping import FieldPaths

# Increase this when decoding or masking gives a different result, so that stored scans are analyzed again.
_CODE_VERSION: Final = 5
NO_RULES: Final = Rules(())
NO_DECODERS: Final = Decoders((), {})
_NAME_KINDS: Final = frozenset({MaskingRule.Kind.FIELD, MaskingRule.Kind.PATH})


@dataclass(frozen=True, slots=True)
class ContentSettings:
    """The current settings for decoding and masking messages.

    - `version`: a hash that changes with the rules, the schemas and the code that applies them.
    - `last_name_rule`: the ID of the newest rule that masks by field name or path, or 0 if there is none. The
      default rules don't count.
    - `trace_url_template`: empty if not set. It isn't part of `version`, because stored scans don't depend on it.
    """

    decoders: Decoders = NO_DECODERS
    rules: Rules = NO_RULES
    version: str = ""
    last_name_rule: int = 0
    failure_mappings: tuple[tuple[str, FieldPaths], ...] = ()
    trace_url_template: str = ""

    def find_failure_mapping(self, queue: str) -> FieldPaths | None:
        """Return the mapping whose pattern matches a queue's name most specifically, if any."""
        for pattern, paths in self.failure_mappings:
            if pattern == queue or fnmatchcase(queue, pattern):
                return paths
        return None


def load_settings() -> ContentSettings:
    rules = list(MaskingRule.objects.values_list("pk", "kind", "pattern"))
    masking = tuple((kind, pattern) for _, kind, pattern in rules)
    name_rules = [pk for pk, kind, pattern in rules if kind in _NAME_KINDS and (kind, pattern) not in DEFAULT_RULES]
    last_name_rule = max(name_rules, default=0)
    decoding = tuple(DecodingRule.objects.values_list("match", "pattern", "format", "schema__digest", "type_name"))
    # If several schemas define a type, the newest upload wins.
    digests = tuple(BodySchema.objects.order_by("updated_at", "pk").values_list("digest", flat=True))
    rows = sorted(
        FailureMapping.objects.all(), key=lambda row: (-len(row.pattern.replace("*", "")), "*" in row.pattern)
    )
    mappings = tuple((row.pattern, FieldPaths(row.error, row.trace, row.source_queue, row.group_by)) for row in rows)
    version = blake2b(repr((_CODE_VERSION, masking, decoding, digests, *mappings)).encode(), digest_size=8).hexdigest()
    return ContentSettings(
        _build_decoders(decoding, digests),
        _compile_rules(masking),
        version,
        last_name_rule,
        mappings,
        load_trace_url_template(),
    )


def load_trace_url_template() -> str:
    """Return the trace link's URL template, or "" if none is set."""
    return TraceLink.objects.filter(pk=1).values_list("url_template", flat=True).first() or ""


def parse_schema(body_format: str, content: bytes) -> Schema:
    """Parse the content of a BodySchema. Raises SchemaError."""
    return AvroSchema(content) if body_format == BodyFormat.AVRO else ProtobufSchema(content)


@lru_cache(maxsize=4)
def _compile_rules(rules: tuple[tuple[str, str], ...]) -> Rules:
    return Rules(rules)


@lru_cache(maxsize=2)
def _build_decoders(rules: tuple[tuple[str, str, str, str | None, str], ...], digests: tuple[str, ...]) -> Decoders:
    rows = {row.digest: row for row in BodySchema.objects.filter(digest__in=digests)} if digests else {}
    by_schema: dict[tuple[str | None, str], Decoder] = {}
    for row in (rows[digest] for digest in digests if digest in rows):
        schema = parse_schema(row.format, bytes(row.content))
        by_schema |= {(row.digest, name): Decoder(BodyFormat(row.format), schema, name) for name in row.types}
    return Decoders(
        [
            (match, pattern, by_schema.get((digest, type_name)) or Decoder(BodyFormat(body_format)))
            for match, pattern, body_format, digest, type_name in rules
        ],
        {name: decoder for (_, name), decoder in by_schema.items()},
    )
