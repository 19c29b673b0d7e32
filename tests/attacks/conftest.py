from tests.cli.projects import checkout_fixture
from tests.features.resolve.conftest import resolve

__all__ = ["checkout_fixture", "resolve"]
