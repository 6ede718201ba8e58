"""The key file that is created on first start."""

import resource
from pathlib import Path

import pytest
from django.core.exceptions import ImproperlyConfigured

from dashboard.core.config.secret_keys import load_keys


def test_key_creation_is_retried_after_a_full_disk(tmp_path: Path) -> None:
    path = tmp_path / "secret-keys"
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, before[1]))  # no file can grow
    try:
        with pytest.raises(ImproperlyConfigured, match="Warren cannot use its data folder"):
            load_keys(None, path)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert not path.exists()
    made = load_keys(None, path)
    assert load_keys(None, path) == made
