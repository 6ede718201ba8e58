"""Decoders are prepared before threads start, because msgspec crashes if two threads first use a class at once."""

import subprocess
import sys

from tests.support.waiting import scale_timeout

# Without prepared decoders, this script crashes within seconds.
_RACE = """
import sys, threading, msgspec
from brokers.core.decoders import warm_up_msgspec_decoders
sys.setswitchinterval(1e-6)
for _ in range(60):
    one = msgspec.defstruct("One", [("a", int, 0), ("b", dict[str, float], {})])
    two = msgspec.defstruct("Two", [("a", list[one], []), ("b", str, "")])
    write_only = msgspec.defstruct("WriteOnly", [("a", threading.Thread | list[one] | list[two])])
    warm_up_msgspec_decoders()
    start = threading.Barrier(6)
    def first(kind=two):
        start.wait()
        msgspec.json.decode(b'{"a": [{"a": 1, "b": {"x": 1.5}}]}', type=kind)
    threads = [threading.Thread(target=first) for _ in range(6)]
    for thread in threads: thread.start()
    for thread in threads: thread.join()
"""


def test_concurrent_decoding_does_not_crash() -> None:
    ended = subprocess.run(
        [sys.executable, "-c", _RACE], capture_output=True, text=True, timeout=scale_timeout(240), check=False
    )
    assert (ended.returncode, ended.stderr) == (0, "")
