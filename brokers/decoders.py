"""Prepares msgspec for threads.

It works out a class's fields when the class is first used. Two threads that do so at once can end the process with a
segmentation fault [measured with 0.22: workers crashed when they started on a busy machine].
"""

from __future__ import annotations

from contextlib import suppress

import msgspec


def prepare_decoders() -> None:
    """Work out the fields of all classes that are there. Call it before there are threads."""
    classes: list[type[msgspec.Struct]] = [msgspec.Struct]
    while classes:
        struct = classes.pop()
        classes += struct.__subclasses__()
        # Some are only written, and have fields that can't be read.
        with suppress(TypeError, NameError):
            msgspec.json.Decoder(struct)
