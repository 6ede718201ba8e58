"""Stores all metrics of a series in one array, so that appending a poll takes a single copy."""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.read import Series, SeriesByObject


@dataclass(slots=True)
class PackedSeries:
    """A series whose `layers` are indexed by layer, metric and point.

    The layers are the values, minimums and maximums. While all three are equal, as they are with one point per poll,
    only the first is stored.
    """

    times_ms: NDArray[np.int64]
    layers: NDArray[np.float64]
    step_ms: int
    resolution_ms: int

    def join(self, newer: PackedSeries, start_ms: int) -> PackedSeries:
        """Return this series from `start_ms`, followed by `newer`. If they overlap, the newer points are used."""
        times = self.times_ms.data
        kept = slice(
            bisect_left(times, start_ms), bisect_left(times, int(newer.times_ms[0])) if len(newer.times_ms) else None
        )
        old, new = self.layers[:, :, kept], newer.layers
        length = old.shape[2]
        layers = np.empty((max(len(old), len(new)), old.shape[1], length + new.shape[2]))
        layers[:, :, :length], layers[:, :, length:] = old, new
        times_ms = np.concatenate((self.times_ms[kept], newer.times_ms))
        return PackedSeries(times_ms, layers, newer.step_ms, max(self.resolution_ms, newer.resolution_ms))

    def unpack(self, names: Sequence[str]) -> Series:
        """Return a series that shares this one's memory."""
        values, *bounds = [dict(zip(names, layer, strict=True)) for layer in self.layers]
        low, high = bounds or (values, values)
        return Series(self.times_ms, values, self.step_ms, low, high, self.resolution_ms)


def pack_series(read: Series | SeriesByObject, names: Sequence[str], round_ms: int) -> list[PackedSeries]:
    """Return one series for each object, with times rounded down to a multiple of `round_ms`."""
    times_ms = read.times_ms // round_ms * round_ms
    shape = 3, len(names), len(read.slots) if isinstance(read, SeriesByObject) else 1, len(times_ms)
    layers = np.array([[layer[name] for name in names] for layer in (read.values, read.low, read.high)]).reshape(shape)
    are_equal = ((layers == layers[0]) | np.isnan(layers).all(axis=0)).all(axis=(0, 1, 3)).tolist()
    return [
        PackedSeries(times_ms, layers[: 1 if equal else 3, :, row].copy(), read.step_ms, read.resolution_ms)
        for row, equal in enumerate(are_equal)
    ]
