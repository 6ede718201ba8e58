"""Fuzz the body decoders and masking: no message may crash them, or take more than 1 s or 100 MB.

    .venv/bin/python -m benchmarks.decoder_fuzz [--count 200000] [--seed 1]

Time is CPU time. Memory is the growth of the peak resident set, so it includes the libraries' native code (Linux only).
"""

from __future__ import annotations

import argparse
import ctypes
import os
import re
import sys
import time
from collections import Counter
from pathlib import Path

import django

MAX_SECONDS, MAX_MB = 1.0, 100.0


def read_memory_mb(name: str) -> float:
    return int(re.findall(rf"{name}:\s+(\d+)", Path("/proc/self/status").read_text())[0]) * 1024 / 1e6


def reset_peak() -> float:
    """Release free memory, reset the peak memory counter, and return the resident size in MB."""
    ctypes.CDLL(None).malloc_trim(0)
    Path("/proc/self/clear_refs").write_text("5")
    return read_memory_mb("VmRSS")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=200_000, help="the number of randomly damaged messages")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "tests.settings")
    django.setup()
    from tests.content.fuzzing import (
        build_readers,
        generate_damaged_messages,
        generate_hostile_messages,
        read_completely,
    )

    def time_decoding(letter: object) -> tuple[float, list[str]]:
        """Decode with and without masking rules, and return the slower time and both body formats."""
        slowest, forms = 0.0, []
        for reader in both:
            start = time.process_time()
            forms.append(read_completely(reader, letter))
            slowest = max(slowest, time.process_time() - start)
        return slowest, forms

    both, results = build_readers(), []
    for name, message in generate_hostile_messages():
        before = reset_peak()
        seconds, forms = time_decoding(message)
        results.append((seconds, read_memory_mb("VmHWM") - before))
        print(f"{name:34} {seconds:6.3f} s {results[-1][1]:6.1f} MB  {' / '.join(forms)}")
    before, slowest, counts = reset_peak(), 0.0, Counter[str]()
    for message in generate_damaged_messages(options.seed, options.count):
        seconds, forms = time_decoding(message)
        slowest = max(slowest, seconds)
        counts[str(forms[0])] += 1
    results.append((slowest, read_memory_mb("VmHWM") - before))
    print(f"{f'{options.count:,} damaged messages':34} {slowest:6.3f} s {results[-1][1]:6.1f} MB  {dict(counts)}")
    seconds, megabytes = map(max, zip(*results, strict=True))
    print(f"No crashes. Worst: {seconds:.3f} s (limit {MAX_SECONDS:g}), {megabytes:.1f} MB (limit {MAX_MB:g}).")
    return int(seconds > MAX_SECONDS or megabytes > MAX_MB)


if __name__ == "__main__":
    sys.exit(main())
