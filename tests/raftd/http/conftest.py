import logging

import pytest


@pytest.fixture(autouse=True)
def no_unexpected_failures(caplog):
    yield
    assert [each for each in caplog.get_records("call") if each.levelno >= logging.ERROR] == []
