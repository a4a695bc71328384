"""A user's own objects, named as `module:name`."""

import pytest

from allocenv.utils.code.imports import import_object


def test_a_file_name_gets_the_module_name_as_a_hint():
    with pytest.raises(ValueError, match="without its suffix: my_net:Pool"):
        import_object("my_net.py:Pool")
