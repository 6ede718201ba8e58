"""Array types, and NumPy's elementwise extremes, with the one signature that applies to float arrays.

NumPy declares 76 overloads for each, and mypy infers the arguments again for every overload. At run time, these names
are NumPy's own functions. Use `np.maximum` and the others for integers, for two scalars, and for `out` or `reduce`.
"""

from collections.abc import Callable
from typing import Final

import numpy as np
from numpy.typing import NDArray

Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]
Slots = NDArray[np.uint32]

type _Operand = Floats | float
type _Extreme = Callable[[_Operand, _Operand], Floats]

maximum: Final[_Extreme] = np.maximum
minimum: Final[_Extreme] = np.minimum
# These two ignore NaN, unless both operands are NaN.
fmax: Final[_Extreme] = np.fmax
fmin: Final[_Extreme] = np.fmin
