"""Finds the scanned messages that a former group key selects, and the groups that they are in now."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Final

import numpy as np

from brokers.messages.content.reading import load_content_reader
from brokers.messages.groups import VERSION
from brokers.messages.groups.former_keys import load_key_versions
from brokers.messages.models import Scan, ScanGroup
from brokers.messages.scans.index import Mask, ScanIndex, load_index
from brokers.messages.scans.segments import iter_messages

_KEY: Final = re.compile(r"[0-9a-f]{32}")


def match_group_keys(scan: Scan, index: ScanIndex, keys: Collection[str]) -> Mask:
    """Select the messages of current and former groups, including removed ones. Raises ScanUnavailableError."""
    mask = index.build_mask_for_groups(keys)
    unlisted = [key for key in keys if key not in index.group_keys and _KEY.fullmatch(key)]
    versions = load_key_versions(scan.broker_id, scan.vhost, scan.queue, unlisted)
    if former := frozenset((key, version) for key, version in versions.items() if version < VERSION):
        mask |= _match_former_keys(scan, (scan.revision, scan.scanned_ms), former)
    return mask


def list_successors(scan: Scan, key: str) -> list[ScanGroup]:
    """Return the group with this key, or else the groups that have its messages now, largest first."""
    groups = scan.groups.select_related("group").order_by("-count", "number")
    if current := list(groups.filter(group__key=key)):
        return current
    index = load_index(scan)
    numbers = np.unique(index.records["group"][match_group_keys(scan, index, [key])])
    return list(groups.filter(number__in=numbers.tolist()))


@lru_cache(maxsize=8)
def _match_former_keys(scan: Scan, _revision: object, former: frozenset[tuple[str, int]]) -> Mask:
    """Read all stored messages. Former keys are rarely requested, so the index doesn't have them."""
    index = load_index(scan)
    reader = load_content_reader(scan.queue)
    key_versions = dict(former)
    messages = iter_messages(scan, index, range(len(index)))
    return np.fromiter((reader.read(message.raw).is_in_groups(key_versions) for message in messages), np.bool_)
