"""Stops plotly.js from injecting style sheets that the CSP blocks. See static/css/plotly.css."""

import re
from functools import lru_cache
from pathlib import Path

import plotly

# plotly.js skips its global style sheet if an element with this ID has the class `no-inline-styles`.
_GLOBAL = "plotly.js-style-global"
# A library bundled in plotly.js uses a digest as its ID, which changes with each release.
_DIGEST = re.compile(rb'getElementById\("([0-9a-f]{64})"\)')


@lru_cache(maxsize=1)
def get_style_ids() -> tuple[str, ...]:
    """Return the IDs of the <style> elements that plotly.js injects unless the page already has them."""
    script = Path(plotly.__file__).parent / "package_data" / "plotly.min.js"
    return (_GLOBAL, *sorted({digest.decode() for digest in _DIGEST.findall(script.read_bytes())}))
