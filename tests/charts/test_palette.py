"""The series colors are distinct with color vision deficiencies, and stand out from a card, in both themes."""

import re
from itertools import combinations
from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray

from dashboard.charts.plots.figures import PALETTE_SIZE, get_series_color

pytestmark = pytest.mark.parametrize("theme", ["light", "dark"])
TOKENS = (Path(__file__).parents[2] / "static/css/tokens.css").read_text()
# Machado's simulation at full severity, for linear RGB.
VISIONS = {
    "normal": [[1, 0, 0], [0, 1, 0], [0, 0, 1]],
    "protanopia": [[0.1523, 1.0526, -0.2049], [0.1145, 0.7863, 0.0992], [-0.0039, -0.0481, 1.0520]],
    "deuteranopia": [[0.3673, 0.8606, -0.2280], [0.2801, 0.6725, 0.0474], [-0.0118, 0.0429, 0.9689]],
    "tritanopia": [[1.2555, -0.0767, -0.1788], [-0.0784, 0.9308, 0.1476], [0.0047, 0.6914, 0.3039]],
}
TO_LMS = np.array([[0.4122, 0.5363, 0.0514], [0.2119, 0.6807, 0.1074], [0.0883, 0.2817, 0.6300]])
TO_OKLAB = np.array([[0.2105, 0.7936, -0.0041], [1.9780, -2.4286, 0.4506], [0.0259, 0.7828, -0.8087]])
# Four times the just noticeable difference in Oklab.
MIN_DISTANCE = 0.08
PALETTE = [get_series_color(number) for number in range(PALETTE_SIZE)]


def read_linear_rgb(token: str, theme: str) -> NDArray[np.float64]:
    match = re.search(rf"{token}:\s+light-dark\(#(?P<light>\w+), #(?P<dark>\w+)\)", TOKENS)
    assert match
    color = np.array(list(bytes.fromhex(match[theme]))) / 255
    return np.where(color <= 0.04045, color / 12.92, ((color + 0.055) / 1.055) ** 2.4)


def test_any_two_colors_are_distinct(theme: str) -> None:
    for vision, matrix in VISIONS.items():
        seen = {token: np.clip(np.array(matrix) @ read_linear_rgb(token, theme), 0, 1) for token in PALETTE}
        oklab = {token: TO_OKLAB @ np.cbrt(TO_LMS @ color) for token, color in seen.items()}
        for first, second in combinations(PALETTE, 2):
            assert np.linalg.norm(oklab[first] - oklab[second]) > MIN_DISTANCE, (vision, first, second)


def test_colors_have_a_contrast_of_three_to_one(theme: str) -> None:
    for token in PALETTE:
        pair = [read_linear_rgb(name, theme) @ [0.2126, 0.7152, 0.0722] + 0.05 for name in (token, "--c-surface")]
        assert max(pair) / min(pair) >= 3, token
