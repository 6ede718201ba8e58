"""Decompresses message bodies, with a limit on the output size."""

import zlib
from collections.abc import Sequence
from typing import Final

import zstandard

from brokers.messages.content.decoding.values import MAX_BYTES

_ZSTD_WINDOW: Final = 8 << 20
_MAX_GZIP_MEMBERS: Final = 100
_WINDOW_BITS: Final = {"gzip": 31, "x-gzip": 31, "zlib": 15, "deflate": 15, "raw-deflate": -15}
_UNSUPPORTED: Final = frozenset({"br", "lz4", "snappy", "compress", "bzip2", "xz"})


def decompress_body(body: bytes, encodings: Sequence[str]) -> tuple[bytes, str, str]:
    """Return the decompressed data, the compression format if any, and a warning if something is wrong."""
    for name in encodings:
        if name in _WINDOW_BITS or name == "zstd":
            data = decompress(body, name)
            if data is None:
                return body, "", f"The content encoding is {name}, but the body is not valid {name} data."
            return data, name, ""
        if name in _UNSUPPORTED:
            return body, "", f"The body is compressed with {name}, which Warren can't decompress."
    guess = _guess_compression(body)
    data = decompress(body, guess) if guess else None
    if not data:
        return body, "", ""
    return data, guess, f"The body is compressed with {guess}, but content_encoding does not declare it."


def decompress(data: bytes, name: str, limit: int = MAX_BYTES) -> bytes | None:
    """Return None if the data is invalid. Output stops at `limit` + 1 bytes, so that callers can detect an excess."""
    try:
        if name == "zstd":
            decompressor = zstandard.ZstdDecompressor(max_window_size=_ZSTD_WINDOW)
            with decompressor.stream_reader(data, read_across_frames=True) as reader:
                return reader.read(limit + 1)
        if name.endswith("gzip"):
            return _decompress_concatenated_gzip(data, limit)
        return zlib.decompressobj(_WINDOW_BITS[name]).decompress(data, limit + 1)
    except zlib.error, zstandard.ZstdError:
        # Some clients write "deflate" without the zlib header.
        return decompress(data, "raw-deflate", limit) if name == "deflate" else None


def _decompress_concatenated_gzip(data: bytes, limit: int) -> bytes | None:
    """Decompress every stream, because otherwise sensitive data after the first one would not be masked."""
    result = b""
    for _ in range(_MAX_GZIP_MEMBERS):
        member = zlib.decompressobj(_WINDOW_BITS["gzip"])
        result += member.decompress(data, limit + 1 - len(result))
        # Each member copies the remaining data, so its size is limited too.
        data = member.unused_data.lstrip(b"\0")
        if not data or len(result) > limit:
            return result
        if len(data) > MAX_BYTES:
            break
    return None


def _guess_compression(body: bytes) -> str:
    if body.startswith(b"\x28\xb5\x2f\xfd"):
        return "zstd"
    if body.startswith(b"\x1f\x8b\x08"):
        return "gzip"
    # "x^" is both a zlib header and ordinary text.
    has_header = body.startswith(b"\x78") and int.from_bytes(body[:2]) % 31 == 0
    return "zlib" if has_header and not body[:4096].isascii() else ""
