import pytest

from tests.reports.scene import NOW, Scene, build_scene


@pytest.fixture
def scene(db, clock) -> Scene:
    clock.freeze(NOW)
    return build_scene()
