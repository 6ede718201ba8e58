"""Decides which messages a replay selects."""

from collections import Counter
from collections.abc import Mapping, Sequence

from brokers.core import clock
from brokers.messages.content.death_history import restore_death_header
from brokers.messages.content.reading import Content, ContentReader
from brokers.messages.identity import hash_message
from brokers.messages.ledger.spec import MessageSelection
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.dead_letters.deaths import parse_deaths


class ReplayFilter:
    """Decides which messages to replay. Messages must be checked in queue order.

    A selection can list individual messages by digest. Identical messages share a digest, so a digest that is listed
    twice selects the first two of them.
    """

    def __init__(self, selection: MessageSelection, reader: ContentReader) -> None:
        """Create a filter that sees only masked content, so that users can't use it to guess masked values."""
        self._reader = reader
        if selection.from_scan is not None:
            raise ValueError("A selection from a scan must be resolved to digests first.")
        self._selection = selection
        self._selects_all = selection.selects_all
        self._digests = Counter(bytes.fromhex(text) for text in selection.digests)
        self._left = Counter(self._digests)

    def try_claim_digest(self, digest: bytes) -> bool:
        """Use up one occurrence of a selected digest, and return whether one was left. Without digests, return True."""
        if not self._digests:
            return True
        self._left[digest] -= 1
        return self._left[digest] >= 0

    def is_selected(self, message: Delivery) -> bool:
        chosen = self._selection
        if self._selects_all:
            return True
        if chosen.digests and not self._match_digest(message):
            return False
        # Masking only the messages that match without it would be faster, but the time would reveal masked values.
        content = self._reader.read(message)
        if not self._matches_content(content):
            return False
        return not chosen.groups or content.group_key in chosen.groups

    def _matches_content(self, content: Content) -> bool:
        chosen = self._selection
        if chosen.text and not content.contains_text(chosen.text):
            return False
        by_death = chosen.reason, chosen.source_queue, chosen.died_after, chosen.died_before
        return not any((chosen.headers, chosen.routing_key, *by_death)) or self._matches_headers(content)

    def _match_digest(self, message: Delivery) -> bool:
        digest = hash_message(message)
        if self._digests[digest] <= 0:
            return False
        self._digests[digest] -= 1
        return True

    def _matches_headers(self, content: Content) -> bool:
        chosen, message, origin = self._selection, content.masked_message, content.origin
        try:
            headers = restore_death_header(decode_headers(message.properties))
        except CodecError:
            headers = ()
        if chosen.routing_key and (origin or message).routing_key != chosen.routing_key.encode():
            return False
        if chosen.source_queue and chosen.source_queue != content.selectable_source_queue:
            return False
        texts = {name.decode(errors="replace"): format_header_value(field) for name, field in headers}
        if any(texts.get(name) != value for name, value in chosen.headers.items()):
            return False
        if not (chosen.reason or chosen.died_after or chosen.died_before):
            return True
        died = parse_deaths(headers)
        if not died:
            return False
        last = died[-1]
        return (
            (not chosen.reason or last.reason == chosen.reason)
            and (chosen.died_after is None or (last.time or 0) >= chosen.died_after)
            and (chosen.died_before is None or (last.time or int(clock.now_s())) < chosen.died_before)
        )


class PreviousReplayKeys:
    """An earlier replay's deduplication keys, by digest. A resend reuses its key, so consumers can see a duplicate."""

    def __init__(self, keys: Mapping[str, Sequence[str]]) -> None:
        self._left = {bytes.fromhex(digest): list(former) for digest, former in keys.items()}

    def discard_key(self, digest: bytes, key: bytes) -> None:
        """Remove a key that has already been used."""
        left, used = self._left.get(digest, []), key.decode(errors="replace")
        if used in left:
            left.remove(used)

    def pop_key(self, digest: bytes) -> str:
        """Remove and return the deduplication key that a message was sent with before, or "" if there is none."""
        left = self._left.get(digest)
        return left.pop(0) if left else ""


def format_header_value(field: Field) -> str:
    """Return a header's value as the text that filters compare against."""
    value = field.value
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, bool):
        return "true" if value else "false"
    return "" if value is None else str(value)
