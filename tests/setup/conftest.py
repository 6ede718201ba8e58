import pytest

from dashboard.accounts.models import Role
from tests.support.builders import make_user
from tests.support.warren.pages import signed_in


@pytest.fixture
def admin(db):
    return signed_in(make_user("ada", Role.ADMINISTRATOR))
