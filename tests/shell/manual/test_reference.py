import pytest

from dashboard.core.config.data_folder import BASE_DIR
from dashboard.install.reference.pages import PAGES


@pytest.mark.parametrize("path", PAGES)
def test_generated_page_is_current(path):
    is_current = (BASE_DIR / path).read_text() == PAGES[path]()
    assert is_current, "Run `make reference`."
