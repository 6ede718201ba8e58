"""The demo's Compose file passes every setting to Warren."""

import re
from pathlib import Path

import yaml

from dashboard.core.config.settings_catalog import DOCUMENTED_VARIABLES

ROOT = Path(__file__).resolve().parents[2]
# The port in a container is fixed, and the other two configure a client.
FIXED = {"WARREN_PORT", "WARREN_URL", "WARREN_TOKEN"}


def environment(file: str) -> dict[str, str]:
    """Return the environment of Warren's containers in a compose file."""
    services = yaml.safe_load((ROOT / "docker" / file).read_text())["services"]
    return dict(services["warren"]["environment"])


def test_every_setting_reaches_the_demo() -> None:
    in_image = re.findall(r"(WARREN_\w+)=", (ROOT / "docker" / "Dockerfile").read_text())
    # The demo has no bundled PostgreSQL.
    assert DOCUMENTED_VARIABLES - {*environment("compose.yaml"), *in_image} == FIXED | {"WARREN_BUNDLED_DATABASE_URL"}
