"""Defines how a scan is stored: a manifest that lists blocks, each of which indexes a range of origins.

Chunks never change. An update writes new ones and keeps the replaced ones for a while, so that a request can finish
reading the revision that it started with. A revision is also its scan ID, and its time in Unix milliseconds.
"""

from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.messages.index.records import RECORD, Removal, Segment
from brokers.messages.index.store import read_chunk
from brokers.messages.models import Scan, ScanChunk

NO_ROUTE: Final = msgspec.msgpack.encode(None)


class BlockRows(msgspec.Struct):
    """A block's `BLOCK` chunk. The columns `route`, `token` and `removal` refer to these lists."""

    packed: bytearray = msgspec.field(default_factory=bytearray)
    # Encoded, because every message can have its own routing key.
    routes: list[bytes] = msgspec.field(default_factory=lambda: [NO_ROUTE])
    tokens: list[str] = msgspec.field(default_factory=lambda: [""])
    removals: list[Removal] = []
    field_names: list[str] = []

    @property
    def records(self) -> NDArray[Any]:
        return np.frombuffer(self.packed, RECORD)


class Tally(msgspec.Struct, array_like=True):
    """The totals of one group's remaining messages in one block. The `TALLY` chunk has them by group number."""

    count: int = 0
    first_s: int = 0
    # The failure time and origin of the latest failure.
    latest: tuple[int, int] = (0, 0)
    # Counts by variant number, and by rounded failure time.
    variants: dict[int, int] = {}
    times: dict[int, int] = {}
    # The count and the last failure time, by replay token.
    came_back: dict[str, tuple[int, int]] = {}


class Block(msgspec.Struct, eq=False):
    """Covers the origins after the previous block's, up to `last_id`."""

    # The analysis version, or empty if the messages must be grouped again.
    version: str
    last_id: int = 0
    # The number of its `BLOCK` and `TALLY` chunks, and of its `FIELDS` chunk. The newest block has no `FIELDS` yet.
    number: int = 0
    fields_number: int = 0
    segments: list[Segment] = []
    group_numbers: set[int] = set()
    # Of the remaining messages. Together they show whether the archive has changed in this range.
    count: int = 0
    id_sum: int = 0
    first_removal_ms: int | None = None
    has_text_to_erase: bool = False
    # The rows that have no text yet.
    pending: int = 0


class IndexedGroup(msgspec.Struct):
    key: str
    # A hash of the kind of error. See `arrivals.has_room_for_group`.
    kind: int
    count: int = 0
    first_s: int = 0
    last_s: int = 0
    # The origin of the message that describes the group.
    example_id: int = 0
    # By variant number.
    variants: dict[int, str] = {}
    # See `variants.hide_words`.
    hidden: dict[int, dict[int, set[str]]] = {}
    # The variants when `hidden` was chosen, and the arrivals since then.
    learned_variants: int = 0
    unlearned: int = 0
    # The recent new failures, by the start of their minute in Unix milliseconds.
    growth: dict[int, int] = {}


class Manifest(msgspec.Struct):
    """The `INDEX` chunk."""

    first_revision: int = 0
    # Messages that were archived up to this time were already in a scan that has been discarded.
    known_until_ms: int = 0
    blocks: list[Block] = []
    groups: dict[int, IndexedGroup] = {}
    # When a peek's messages were read, by the revision that added them.
    reads: dict[int, int] = {}
    # The last revision at which a group or variant gained or lost messages that were already indexed, by key.
    regrouped: dict[str, int] = {}
    # The failure times that the groups' trends cover, in Unix seconds.
    trend_range: tuple[int, int] = (0, 0)
    # The revision that replaced each chunk number.
    replaced: dict[int, int] = {}

    @property
    def last_id(self) -> int:
        return self.blocks[-1].last_id if self.blocks else 0


def load_manifest(scan: Scan) -> Manifest:
    """Raises ScanUnavailableError."""
    return read_chunk(scan, ScanChunk.Kind.INDEX, Manifest, scan.manifest) if scan.manifest else Manifest()
