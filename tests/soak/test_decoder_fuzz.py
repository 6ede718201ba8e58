"""Fuzz the body decoders and masking: no message may crash them, or take more than 1 s or 100 MB.

Time is CPU time, and is checked only at full size. Memory is the growth of the peak resident set, so it includes
the libraries' native code (Linux only).
"""

import ctypes
import random
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from brokers.messages.content.decoding.body import BodyForm
from tests.messages.content import fuzzing
from tests.messages.protocols.fuzzing import damage, read_completely
from tests.soak.size import IS_FULL, SOAK_MARKS, choose_size
from tests.support.messages.amqp10 import generate_amqp10_message

pytestmark = SOAK_MARKS

COUNT = choose_size(5_000, full=200_000)
MAX_SECONDS, MAX_MB = 1.0, 100.0


def read_memory_mb(name: str) -> float:
    return int(re.findall(rf"{name}:\s+(\d+)", Path("/proc/self/status").read_text())[0]) * 1024 / 1e6


@contextmanager
def check_memory(name: str) -> Iterator[None]:
    # Release free memory, and reset the peak memory counter.
    ctypes.CDLL(None).malloc_trim(0)
    Path("/proc/self/clear_refs").write_text("5")
    before = read_memory_mb("VmRSS")
    yield
    growth = read_memory_mb("VmHWM") - before
    print(f"{name:34} {growth:6.1f} MB")
    assert growth <= MAX_MB, name


@contextmanager
def check_cpu_time(name: str) -> Iterator[None]:
    start = time.process_time()
    yield
    if IS_FULL:
        assert time.process_time() - start <= MAX_SECONDS, name


def test_damaged_bodies_never_crash() -> None:
    readers, forms = fuzzing.build_readers(), Counter()
    with check_memory(f"{COUNT:,} damaged messages"):
        for number, message in enumerate(fuzzing.generate_damaged_messages(seed=41, count=COUNT)):
            for reader in readers:
                with check_cpu_time(f"Message {number}"):
                    forms[fuzzing.read_completely(reader, message)] += 1
    assert min(forms[form] for form in (BodyForm.DECODED, BodyForm.BINARY, BodyForm.HIDDEN)) > COUNT / 7


def test_hostile_bodies_never_crash() -> None:
    (plain, masking), forms = fuzzing.build_readers(), {}
    for name, message in fuzzing.generate_hostile_messages():
        with check_memory(name):
            with check_cpu_time(name):
                forms[name] = fuzzing.read_completely(plain, message)
            with check_cpu_time(f"{name}, masked"):
                fuzzing.read_completely(masking, message)
    assert {forms[name] for name in forms if "at the value limit" in name} == {BodyForm.DECODED}
    assert forms["Avro array of a billion nulls"] == forms["Protobuf empty messages"] == BodyForm.BINARY


def test_damaged_amqp10_messages_never_crash() -> None:
    chance = random.Random(41)
    count = choose_size(20_000, full=2_000_000)
    with check_memory(f"{count:,} damaged AMQP 1.0 messages"):
        for number in range(count):
            payload = damage(chance, generate_amqp10_message(chance, 1, has_foreign_types=True))
            with check_cpu_time(f"Message {number}"):
                assert read_completely(payload)
