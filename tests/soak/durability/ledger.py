"""The pipe protocol between child and parent, and the parent's in-memory record of writes.

A message is a length-prefixed pickled tuple: `(verb, …)`. A partial message from a killed child is dropped. A write
that the child didn't confirm may or may not be committed.
"""

import os
import pickle
import select
import struct
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

_lock = threading.Lock()


def send_to_parent(descriptor: int, *message: Any) -> None:
    """Write one complete message to the pipe. Thread-safe."""
    content = pickle.dumps(message)
    data = struct.pack("<I", len(content)) + content
    with _lock:
        while data:
            data = data[os.write(descriptor, data) :]


class PipeReader:
    """The reading end of a child's pipe."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._buffer = b""
        self.ended = False

    def read_messages(self, seconds: float) -> Iterator[tuple[Any, ...]]:
        """Yield the child's messages until the timeout expires or the pipe closes."""
        end = time.monotonic() + seconds
        while not self.ended:
            yield from self._pop_complete_messages()
            left = end - time.monotonic()
            if left <= 0:
                return
            if select.select([self._descriptor], [], [], left)[0]:
                self._fill_buffer()
        yield from self._pop_complete_messages()

    def close(self) -> None:
        os.close(self._descriptor)

    def _fill_buffer(self) -> None:
        data = os.read(self._descriptor, 1 << 20)
        self.ended = not data
        self._buffer += data

    def _pop_complete_messages(self) -> Iterator[tuple[Any, ...]]:
        while len(self._buffer) >= 4:
            size = struct.unpack("<I", self._buffer[:4])[0]
            if len(self._buffer) < 4 + size:
                return
            content, self._buffer = self._buffer[4 : 4 + size], self._buffer[4 + size :]
            yield pickle.loads(content)


@dataclass
class Ledger:
    """The intended and committed writes: simulated polls by number, and real polls by timestamp."""

    intended: set[int] = field(default_factory=set)
    committed: set[int] = field(default_factory=set)
    # at_ms → {kind: (slots, {metric: column})}
    polls_intended: dict[int, Any] = field(default_factory=dict)
    polls_committed: set[int] = field(default_factory=set)
    phases: dict[str, str] = field(default_factory=dict)  # thread → last reported phase
    done: dict[str, int] = field(default_factory=dict)  # phase → number of completions
    statements: dict[str, int] = field(default_factory=dict)  # phase → highest statement count
    wrong: list[str] = field(default_factory=list)

    def record_message(self, message: tuple[Any, ...]) -> None:
        verb = message[0]
        if verb == "phase":
            _, thread, phase, statements = message
            before = self.phases.get(thread, "")
            if phase == "" and before:
                self.done[before] = self.done.get(before, 0) + 1
                self.statements[before] = max(self.statements.get(before, 1), statements)
            self.phases[thread] = phase
        elif verb == "append":
            if message[1] in self.committed:
                self.wrong.append(f"tick {message[1]} was committed and is lost: it is written anew")
            self.intended.add(message[1])
        elif verb == "appended":
            self.committed.add(message[1])
        elif verb == "poll":
            self.polls_intended[message[1]] = message[2]
        elif verb == "polled":
            self.polls_committed.add(message[1])
        elif verb == "wrong":
            self.wrong.append(message[1])
