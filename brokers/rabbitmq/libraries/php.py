"""Edits the output of PHP's `serialize` as bytes, without creating any object."""

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Final

_SCALAR: Final = re.compile(rb"N;|[bid]:[^;]{1,400};|([rR]):([0-9]{1,9});")
_STRING: Final = re.compile(rb'([sEOC]):([0-9]{1,9}):"')
_MEMBERS: Final = re.compile(rb'[a"]:([0-9]{1,9}):\{')
_REFERENCE: Final = re.compile(rb"[;{}][rR]:[0-9]+;")


def strip_slashes(text: bytes) -> bytes:
    """Undo PHP's `addslashes`."""
    parts = text.split(b"\\\\")
    return b"\\".join([part.replace(b"\\0", b"\0").replace(b"\\", b"") for part in parts])


def add_slashes(text: bytes) -> bytes:
    return text.replace(b"\\", b"\\\\").replace(b'"', b'\\"').replace(b"'", b"\\'").replace(b"\0", b"\\0")


def remove_entries(data: bytes, keys: Collection[bytes]) -> bytes:
    """Remove entries from the arrays that are the properties of a serialized object. Raises ValueError."""
    copier = _Copier(data, {b's:%d:"%b";' % (len(key), key) for key in keys})
    copy = copier.copy_value(0)
    if copier.at != len(data):
        raise ValueError("Data follows the serialized value.")
    if copier.has_custom_format and _REFERENCE.search(data):
        raise ValueError("References can't be renumbered around an object with its own format.")
    return copy


@dataclass(slots=True)
class _Copier:
    """Copies serialized values. PHP refers to an earlier value by its position, so a removal renumbers references."""

    data: bytes
    removed_keys: set[bytes]
    at: int = 0
    values_read: int = 0
    new_positions: dict[int, int] = field(default_factory=dict)
    has_custom_format: bool = False

    def copy_value(self, depth: int, *, is_kept: bool = True, is_key: bool = False) -> bytes:
        data, start = self.data, self.at
        if not is_key and not data.startswith(b"R", start):
            self.values_read += 1
            if is_kept:
                self.new_positions[self.values_read] = len(self.new_positions) + 1
        if scalar := _SCALAR.match(data, start):
            self.at = scalar.end()
            if not scalar[1] or not is_kept:
                return scalar[0]
            if int(scalar[2]) not in self.new_positions:
                raise ValueError("A reference points to a removed value.")
            return b"%b:%d;" % (scalar[1], self.new_positions[int(scalar[2])])
        if string := _STRING.match(data, start):
            self.at = string.end() + int(string[2])
            if string[1] in b"sE":
                self._skip(b'";')
                return data[start : self.at]
        members = _MEMBERS.match(data, self.at)
        if members is None:
            raise ValueError("Unknown type of value.")
        self.at = members.end()
        if string and string[1] == b"C":
            self.has_custom_format = True
            self.at += int(members[1])
            self._skip(b"}")
            return data[start : self.at]
        kept = list(self._copy_members(int(members[1]), depth, is_kept=is_kept))
        self._skip(b"}")
        return b"%b%d:{%b}" % (data[start : members.start(1)], len(kept), b"".join(kept))

    def _copy_members(self, count: int, depth: int, *, is_kept: bool) -> Iterator[bytes]:
        for _ in range(count):
            key = self.copy_value(depth + 1, is_key=True)
            keeps = is_kept and not (depth == 1 and key in self.removed_keys)
            value = self.copy_value(depth + 1, is_kept=keeps)
            if keeps:
                yield key + value

    def _skip(self, expected: bytes) -> None:
        if not self.data.startswith(expected, self.at):
            raise ValueError("A length is wrong.")
        self.at += len(expected)
