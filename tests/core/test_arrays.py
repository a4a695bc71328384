"""NamedTuples of arrays are allocated from the annotations of their fields."""

from typing import Annotated, Any, NamedTuple, TypeVar

import numpy as np
import pytest

from allocenv.core import Array, BoolArray, IntArray
from allocenv.core.arrays import allocate_arrays, copy_padded


class Rows(NamedTuple):
    inner: object  # no axes
    held: Annotated[IntArray, "B M+1"]
    place: Annotated[Array, "B M 2"]
    over: Annotated[BoolArray, "B"]
    random: Annotated[Array, "1", np.uint64]


def test_arrays_have_the_sizes_and_types_of_their_fields():
    arrays = allocate_arrays(Rows, B=3, M=4)

    assert arrays.inner is None
    assert [(array.shape, array.dtype.name) for array in arrays[1:]] == [
        ((3, 5), "int32"),
        ((3, 4, 2), "float64"),
        ((3,), "bool"),
        ((1,), "uint64"),
    ]
    assert not any(array.any() for array in arrays[1:])


@pytest.mark.parametrize("is_alias", [False, True], ids=["ndarray", "NDArray"])
def test_types_are_read_from_either_definition_of_ndarray(is_alias):
    Scalar = TypeVar("Scalar")
    NDArray = np.ndarray[Any, np.dtype[Scalar]]
    if is_alias:
        type NDArray[Scalar] = np.ndarray[Any, np.dtype[Scalar]]

    class Pair(NamedTuple):
        counts: Annotated[NDArray[np.int32], "B"]
        amounts: Annotated[NDArray[Any], "B"]

    assert [array.dtype.name for array in allocate_arrays(Pair, B=1)] == ["int32", "float64"]


def test_a_padded_copy_overwrites_the_whole_target():
    target = np.full((2, 3), 9)
    copy_padded(target, np.array([[1, 2]]), padding=-1)

    assert target.tolist() == [[1, 2, -1], [-1, -1, -1]]


def test_a_padded_copy_refuses_a_source_that_is_too_large():
    with pytest.raises(ValueError, match=r"fits into the shape \(2, 3\), got \(3, 1\)"):
        copy_padded(np.zeros((2, 3)), np.ones((3, 1)))
