"""The fixture that pytest finds once the package is installed."""

from collections.abc import Iterator

import pytest

from .testing import FakeCluster


@pytest.fixture
def fake_symbolon() -> Iterator[FakeCluster]:
    """An empty cluster in memory, which answers all calls of the `symbolon` package during the test."""
    with FakeCluster() as cluster:
        yield cluster
