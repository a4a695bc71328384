"""msgspec's errors, reworded to name the file, the field and the value."""

from dataclasses import dataclass
from typing import Annotated

import msgspec
import pytest

from allocenv.utils.errors import InputError
from allocenv.utils.validation import convert


@dataclass
class Layer:
    width: Annotated[int, msgspec.Meta(ge=1)]


@dataclass
class Network:
    layers: list[Layer]


def test_valid_data_becomes_the_dataclass():
    assert convert({"layers": [{"width": 3}]}, Network, "net.toml") == Network([Layer(3)])


@pytest.mark.parametrize(
    ("layer", "message"),
    [
        ({"width": "wide"}, "found 'wide', expected a whole number"),
        ({"width": 0}, "found 0, expected a whole number .*1"),
        ({}, "found None, expected a value"),
    ],
)
def test_an_error_names_the_place_and_the_value(layer, message):
    with pytest.raises(InputError, match=rf"net\.toml: model\.layers\[1\]\.width: {message}"):
        convert({"layers": [{"width": 3}, layer]}, Network, "net.toml", "model")
