"""The number of examples in property tests. The release check runs all of them."""

import os

USES_ALL_EXAMPLES = os.environ.get("WARREN_TEST_ALL_EXAMPLES") == "1"


def scale_examples(full: int, quick: int = 0) -> int:
    """Return `quick`, or else a quarter of `full`. Return `full` with WARREN_TEST_ALL_EXAMPLES=1."""
    return full if USES_ALL_EXAMPLES else quick or max(1, full // 4)
