"""The number of examples in property tests. The release stage `properties` runs all of them."""

import os


def scale_examples(full: int, quick: int = 0) -> int:
    """Return `quick`, or else a quarter of `full`. Return `full` with WARREN_TEST_ALL_EXAMPLES=1."""
    return full if os.environ.get("WARREN_TEST_ALL_EXAMPLES") == "1" else quick or max(1, full // 4)
