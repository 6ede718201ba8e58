"""A real broker with automatic scans enabled. The tests poll, schedule and run jobs in their own process."""

from collections.abc import Iterator

import pytest

from tests.messages.auto_scans.site import Site


@pytest.fixture
def site(request: pytest.FixtureRequest, vhost: str, transactional_db: None) -> Iterator[Site]:
    made = Site(request.getfixturevalue("broker" if "broker" in request.fixturenames else "any_broker"), vhost)
    yield made
    made.connection.close()
