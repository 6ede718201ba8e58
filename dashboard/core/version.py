"""Warren's version."""

import tomllib
from functools import cache
from importlib.metadata import PackageNotFoundError, version

from dashboard.core.config.data_folder import BASE_DIR


@cache
def get_version() -> str:
    """Return the installed version. In a source checkout, the version comes from pyproject.toml."""
    try:
        return version("warren")
    except PackageNotFoundError:
        return str(tomllib.loads((BASE_DIR / "pyproject.toml").read_text())["project"]["version"])
