"""The Django project: everything that a person touches."""

import contextlib
import faulthandler

# A process that crashes in a library writes its traceback to the log. This fails where there is no standard error.
if not faulthandler.is_enabled():
    with contextlib.suppress(OSError, RuntimeError):
        faulthandler.enable()
