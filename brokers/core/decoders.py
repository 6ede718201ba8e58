"""Prepares msgspec for use by multiple threads.

msgspec resolves a class's fields on first use. If two threads do this at once, the process can crash with a
segmentation fault (seen with 0.22 when workers started on a busy machine).
"""

from contextlib import suppress

import msgspec


def warm_up_msgspec_decoders() -> None:
    """Resolve the fields of all imported Struct classes. Call this before starting any threads."""
    classes: list[type[msgspec.Struct]] = [msgspec.Struct]
    while classes:
        struct = classes.pop()
        classes += struct.__subclasses__()
        # Some structs are only encoded and have fields that can't be decoded.
        with suppress(TypeError, NameError):
            msgspec.json.Decoder(struct)
