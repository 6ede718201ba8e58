"""Decodes stored JSON, and prepares msgspec for use by multiple threads.

msgspec resolves a class's fields on first use. If two threads do this at once, the process can crash with a
segmentation fault (seen with 0.22 when workers started on a busy machine).
"""

from contextlib import suppress

import msgspec


def decode_stored_json[T](stored: bytes | memoryview, struct: type[T]) -> T | None:
    """Return None if the data is missing, invalid or in an incompatible format."""
    try:
        return msgspec.json.decode(bytes(stored), type=struct) if stored else None
    except msgspec.MsgspecError:
        return None


def warm_up_msgspec_decoders() -> None:
    """Resolve the fields of all imported Struct classes. Call this before starting any threads."""
    classes: list[type[msgspec.Struct]] = [msgspec.Struct]
    while classes:
        struct = classes.pop()
        classes += struct.__subclasses__()
        # Some structs are only encoded and have fields that can't be decoded.
        with suppress(TypeError, NameError):
            msgspec.json.Decoder(struct)
