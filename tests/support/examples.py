"""The number of examples in property tests. The release stage `properties` runs all of them."""

import os


def scale_examples(full: int) -> int:
    """Return a quarter of `full`, or all of it with WARREN_TEST_ALL_EXAMPLES=1."""
    return full if os.environ.get("WARREN_TEST_ALL_EXAMPLES") == "1" else max(1, full // 4)
