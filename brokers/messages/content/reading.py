"""Decodes message content and masks personal data.

Every feature that displays, searches or exports messages must read them through this module. Replays bypass it, because
they publish the original bytes.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import product
from typing import Any, Final

from django.utils.functional import cached_property

from brokers.core import clock
from brokers.messages.content.decoding.body import Body, BodyForm, decode_body
from brokers.messages.content.decoding.selection import build_decoding_hints
from brokers.messages.content.decoding.values import Binary, encode_json
from brokers.messages.content.failure_details import FailureDetails, extract_failure_details
from brokers.messages.content.grouping import VERSION, Group, compute_group, split_by_listener
from brokers.messages.content.masking.message import MaskedMessage, mask_message
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.masking.values import mask_text
from brokers.messages.content.settings import NO_RULES, ContentSettings, load_settings
from brokers.messages.content.source.claims import Claims, FailureSite, read_claims
from brokers.messages.content.source.failure_site import (
    build_source_finders,
    find_failure_site,
    read_version_5_site,
)
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.content.text_search import build_search_variants
from brokers.messages.errors import MaskedExportError
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.properties import edit_properties, get_raw_headers
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries import Failure, read_failure, read_message
from brokers.rabbitmq.libraries.base import Message
from brokers.rabbitmq.libraries.job_names import read_job_name
from brokers.rabbitmq.libraries.mapping import NOT_MAPPED, FieldPaths, MappedValues, read_mapped_values
from brokers.rabbitmq.libraries.traces import find_listener
from brokers.topology.stored import load_packed_topology

# Marks an exported message that has masks, so that nobody publishes it by mistake.
MASKED_HEADER: Final = b"x-warren-masked"
MASKED_EXPORT: Final = (
    "This message was exported with masked values, so publishing it would lose data. Replay the original, "
    "or run `warren messages export` with --reveal REASON."
)
# The last grouping version that knew neither the topology nor job names.
_LAST_HEADER_VERSION: Final = 5
_MAX_FORMER_SOURCES: Final = 20
# An export's batch ends at either limit.
_BATCH_MESSAGES, _BATCH_S = 500, 1.0


@dataclass(frozen=True, slots=True)
class ContentReader:
    """Decodes and masks messages with fixed schemas and masking rules. The messages' `queue` can select a schema."""

    settings: ContentSettings = ContentSettings()  # noqa: RUF009 - immutable
    queue: str = ""
    is_revealed: bool = False
    # The vhost's packed topology. Without it, only a message's headers can name its source queue.
    topology: bytes = field(default=b"", repr=False)
    # An earlier version gives the keys by which an unfinished job selects its messages.
    grouping_version: int = VERSION

    @property
    def version(self) -> str:
        """A version string that changes whenever a masking rule or schema changes, and once the topology is known."""
        return f"{self.settings.version}.t" if self.topology else self.settings.version

    @property
    def source_finders(self) -> tuple[SourceFinder, ...]:
        return build_source_finders(self.topology, self.queue)

    @property
    def has_masking_rules(self) -> bool:
        return self.settings.rules.enabled

    @property
    def failure_mapping(self) -> FieldPaths | None:
        return self.settings.find_failure_mapping(self.queue)

    def read(self, message: RawMessage | Delivery) -> Content:
        """Return a message's content. Decoding and masking are deferred until the content is accessed."""
        if not isinstance(message, RawMessage):
            message = RawMessage(message.exchange, message.routing_key, message.properties, message.body)
        return Content(message, self)

    def mask_text(self, text: str) -> str:
        """Mask personal data in a string.

        Don't use this for text taken from a message. Use `read` instead, which also masks a sensitive field's value
        wherever else it appears in the message.
        """
        return mask_text(text, self.settings.rules)

    def has_field_rule_newer_than(self, last_name_rule: int) -> bool:
        """Return whether a user added a rule that masks a field after the rule with ID `last_name_rule`.

        If so, previously masked text must not be shown, because it may still contain that field's value.
        """
        return self.has_masking_rules and self.settings.last_name_rule > last_name_rule

    def without_masking(self) -> ContentReader:
        """Return a reader that decodes messages without masking them.

        Unmasked content may only be shown to users through `dashboard.messages.actions.reveal`.
        """
        settings = replace(self.settings, rules=NO_RULES, version=f"{self.version}-revealed")
        return replace(self, settings=settings, is_revealed=True)


def load_content_reader(queue: str = "") -> ContentReader:
    """Create a `ContentReader` with the current schemas and masking rules.

    Call this once per request or job, so that changes to the settings take effect. Exports use `iter_with_reader`.
    """
    return ContentReader(load_settings(), queue)


def load_queue_reader(broker_id: int, vhost: str, queue: str) -> ContentReader:
    """Like `load_content_reader`, for a caller that needs group keys, source queues or the analysis version."""
    return ContentReader(load_settings(), queue, topology=load_packed_topology(broker_id, vhost))


def iter_with_reader[T](messages: Iterable[T], reader: ContentReader) -> Iterator[tuple[T, ContentReader]]:
    """Pair each message with a reader that is reloaded for each batch, so that a new masking rule applies."""
    left, ends_at = 0, 0.0
    for message in messages:
        if not reader.is_revealed and (left <= 0 or clock.monotonic() >= ends_at):
            reader = replace(reader, settings=load_settings())
            left, ends_at = _BATCH_MESSAGES, clock.monotonic() + _BATCH_S
        left -= 1
        yield message, reader


class Content:
    """A message's decoded content, with personal data masked for display."""

    def __init__(self, original: RawMessage, reader: ContentReader) -> None:
        self._original = original
        self._reader = reader
        self._has_rules = reader.has_masking_rules

    @property
    def masked_message(self) -> RawMessage:
        """A copy of the message with personal data masked. Never publish it to a broker.

        A body that had personal data becomes uncompressed JSON or text, whatever its original encoding.
        """
        return self._masking_result.message if self._has_rules else self._original

    @property
    def body(self) -> Body:
        """The decoded, masked body."""
        return self._masking_result.body if self._has_rules else self._decoded_body

    @property
    def json(self) -> bytes:
        """The masked body as JSON, or as raw bytes if the body is not structured data."""
        return self.body.data if self.body.is_structured else self.masked_message.body

    @property
    def masked_value_count(self) -> int:
        return self._masking_result.count if self._has_rules else 0

    @property
    def size(self) -> int:
        """The size of the original body in bytes."""
        return len(self._original.body)

    @property
    def trace_url_template(self) -> str:
        return self._reader.settings.trace_url_template

    @property
    def group_key(self) -> str:
        """The key of this message's failure group, which is the same for all messages with the same cause.

        Mapped values and the listener aside, the key is computed before masking, so masking rules don't change it.
        """
        return self._split_by_listener(self._unmasked_group).key

    @cached_property
    def listener(self) -> str:
        """The listener that the masked stack trace names, if any."""
        found = find_listener(self.mapped_values.failure.trace or self._failure.trace)
        return find_listener(self.failure_details.trace) if found and self.masked_value_count else found

    def _split_by_listener(self, group: Group) -> Group:
        return split_by_listener(group, self.listener) if self.listener else group

    @cached_property
    def failure_group(self) -> Group:
        """The failure group that this message belongs to, with personal data masked in its description."""
        if not self.masked_value_count:
            return self._split_by_listener(self._unmasked_group)
        message = _read_for_grouping(self.masked_message, self.body.value)
        failure = read_failure(message)
        site = self._site
        # Unless the broker has such a queue, its name is only text from the message.
        if site.queue not in self._reader.source_finders[0].paths.topology.queues:
            site = self._find_site(message, read_claims(message), failure)
        group = compute_group(message, failure, site, read_job_name(message), self.mapped_values)
        return replace(self._split_by_listener(group), key=self.group_key)

    @property
    def unmasked_source_queue(self) -> str:
        """The queue in which the message failed, or an empty string. Pages show the failure group's instead."""
        return self._unmasked_group.source_queue

    @property
    def selectable_source_queue(self) -> str:
        """What a job's `source_queue` filter compares."""
        if self._reader.grouping_version <= _LAST_HEADER_VERSION:
            return self.origin.queue if self.origin else ""
        return self.failure_group.source_queue

    @property
    def failure_details(self) -> FailureDetails:
        """The exception and stack trace that the message records, with personal data masked."""
        body = self.body
        if not self.masked_value_count and body.form is BodyForm.JSON and body.data == self._original.body:
            # Grouping has read the same data.
            return FailureDetails(*self.mapped_values.apply_to_failure(self._failure)[:3])
        message = self.masked_message
        return extract_failure_details(message.properties, message.body, body.value, self.mapped_values)

    def list_former_group_keys(self) -> dict[str, bool]:
        """Return the keys that the message may have had before, and for each, whether only its source queue differs.

        The other keys are those of broader groups, without the failure mapping, the job name or the listener.
        """
        message = self._message
        sites = {
            self._site,
            read_version_5_site(message, self._failure),
            find_failure_site(self._claims, build_source_finders(b"", self._reader.queue)),
        }
        if not self._site.queue:
            # The source may have been known until another queue began to fit too.
            names = self._reader.source_finders[0].list_possible_sources(self._claims)
            sites |= {self._site._replace(queue=name) for name in sorted(names)[:_MAX_FORMER_SOURCES]}
        keys = {}
        for site, job_name, mapped in product(sites, {self._job_name, ""}, {self.mapped_values, NOT_MAPPED}):
            group = compute_group(message, self._failure, site, job_name, mapped)
            keys[group.key] = keys[self._split_by_listener(group).key] = False
        for site in sites:
            group = compute_group(message, self._failure, site, self._job_name, self.mapped_values)
            keys[self._split_by_listener(group).key] = True
        return keys

    @cached_property
    def mapped_values(self) -> MappedValues:
        """The values that the queue's failure mapping selects from the masked message."""
        paths = self._reader.failure_mapping
        if paths is None:
            return NOT_MAPPED
        values = read_mapped_values(paths, self.masked_message.properties, self.body.value)
        return values._replace(source_queue="") if MASK in values.source_queue else values

    @cached_property
    def unmasked_origin(self) -> Origin | None:
        """Where the headers say that the message was published. Use this for routing, never for display."""
        return self.mapped_values.apply_to_origin(self._claims.origin, self._original.routing_key)

    @property
    def origin(self) -> Origin | None:
        """Where the headers say that the message was published, with personal data masked."""
        if not self.masked_value_count:
            return self.unmasked_origin
        claims = read_claims(_read_for_grouping(self.masked_message, None))
        return self.mapped_values.apply_to_origin(claims.origin, self.masked_message.routing_key)

    def iter_body_fields(self) -> Iterator[tuple[str, str]]:
        """Yield each body field's path and text, skipping masked fields. Array items share a path, like `items[]`."""
        return _flatten_fields(self.body.value, "") if self.body.is_structured else iter(())

    def contains_text(self, text: str) -> bool:
        """Return whether `text` is in the properties, the raw body or the decoded body. Masked data never matches."""
        forms, message = build_search_variants(text), self.masked_message
        if any(form in message.body or form in message.properties for form in forms):
            return True
        # JSON can escape characters that pages show unescaped.
        escaped = self.body.form is BodyForm.JSON and b"\\" in self.body.data
        data = encode_json(self.body.value) if escaped else self.body.data
        return any(form in data for form in forms)

    def require_no_masks(self) -> None:
        """Call this before writing the message to a file, unless the user wants masks. Raises MaskedExportError."""
        if self.masked_value_count:
            raise MaskedExportError

    def export(self) -> RawMessage:
        """Return the masked message for a download or an API response. If it has masks, an added header counts them."""
        if not self.masked_value_count:
            return self.masked_message
        properties = edit_properties(
            self.masked_message.properties, set_headers={MASKED_HEADER: Field("I", self.masked_value_count)}
        )
        return replace(self.masked_message, properties=properties)

    @cached_property
    def _decoded_body(self) -> Body:
        hints = build_decoding_hints(self._original.properties, self._reader.queue)
        return decode_body(self._original.body, hints, self._reader.settings.decoders)

    @cached_property
    def _masking_result(self) -> MaskedMessage:
        return mask_message(self._original, self._decoded_body, self._reader.settings.rules)

    @cached_property
    def _message(self) -> Message:
        # Grouping decodes a plain JSON object only if it has to.
        is_plain = self._original.body.startswith(b'{"')
        return _read_for_grouping(self._original, None if is_plain else self._decoded_body.value)

    @cached_property
    def _failure(self) -> Failure:
        return read_failure(self._message)

    @cached_property
    def _claims(self) -> Claims:
        return read_claims(self._message)

    @cached_property
    def _site(self) -> FailureSite:
        return self._find_site(self._message, self._claims, self._failure)

    def _find_site(self, message: Message, claims: Claims, failure: Failure) -> FailureSite:
        if self._reader.grouping_version <= _LAST_HEADER_VERSION:
            return read_version_5_site(message, failure)
        return find_failure_site(claims, self._reader.source_finders)

    @property
    def _job_name(self) -> str:
        return "" if self._reader.grouping_version <= _LAST_HEADER_VERSION else read_job_name(self._message)

    @cached_property
    def _unmasked_group(self) -> Group:
        return compute_group(self._message, self._failure, self._site, self._job_name, self.mapped_values)


def _read_for_grouping(raw: RawMessage, decoded: object) -> Message:
    return read_message(raw.properties, raw.body, decoded, raw.exchange, raw.routing_key)


def validate_message_is_unmasked(message: RawMessage) -> RawMessage:
    """Return the message, or raise InvalidMessageError if it comes from an export that masked some of its data."""
    if MASKED_HEADER in message.properties and get_raw_headers(message.properties, (MASKED_HEADER,)):
        raise InvalidMessageError(MASKED_EXPORT)
    return message


def _flatten_fields(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, member in value.items():
            if MASK in key:
                continue
            name = f"{path}.{key[:200]}" if path else key[:200]
            # Most values are plain strings and integers, which aren't worth a generator each.
            if type(member) is int or (type(member) is str and MASK not in member):
                yield name, str(member)
            else:
                yield from _flatten_fields(member, name)
    elif isinstance(value, list):
        for member in value:
            yield from _flatten_fields(member, f"{path}[]")
    elif not isinstance(value, str):
        yield path, encode_json(value).decode()
    elif MASK not in value and not isinstance(value, Binary):
        yield path, value
