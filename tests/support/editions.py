"""Tests use edition 2. This mark runs one with both, by its argument or fixture `edition`."""

import pytest

both_editions = pytest.mark.parametrize("edition", [1, 2])
