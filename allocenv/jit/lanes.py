"""Vectors of `LANES` float32 values that a kernel keeps in registers.

Numba vectorises a loop over an array, but keeps the array in memory, and first checks that it overlaps with no other.
On the layers of a small network, that takes most of the time.

Vectors can be added, and multiplied by a vector or a float32 on their left. Outside a kernel they are arrays. They
round in the same way in both cases, and on any processor.
"""

import operator
from collections.abc import Sequence
from typing import Any

import numpy as np
from llvmlite import ir
from numba import types
from numba.extending import lower_builtin, models, register_model, type_callable
from numpy.typing import NDArray

LANES = 32

_VECTOR = ir.VectorType(ir.FloatType(), LANES)
_INDEX = ir.IntType(32)
_ALIGNMENT = 4  # bytes, so that a vector may start at any element


def load(array: NDArray[np.float32], start: int) -> NDArray[np.float32]:
    """Return the vector at `start` in a contiguous array. A kernel does not check that it lies within the array."""
    return array[start : start + LANES].copy()


def store(array: NDArray[np.float32], start: int, vector: NDArray[np.float32]) -> None:
    """Write a vector to where `load` reads it."""
    array[start : start + LANES] = vector


def positive_part(vector: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the vector with zero in place of negative values and NaN."""
    return np.where(vector > 0, vector, np.float32(0))


def lane_sum(vector: NDArray[np.float32]) -> np.float32:
    """Return the sum of a vector, found by adding its halves until one value is left."""
    while len(vector) > 1:
        vector = np.add(*np.split(vector, 2))
    return np.float32(vector[0])


# The type


class _VectorType(types.Type):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__("lanes")


@register_model(_VectorType)
class _VectorModel(models.PrimitiveModel):  # type: ignore[misc]
    def __init__(self, manager: Any, vector_type: _VectorType) -> None:
        super().__init__(manager, vector_type, _VECTOR)


_vector = _VectorType()


# The types of the results. None says that an operation does not apply to these arguments.


@type_callable(load)
def _type_load(context: Any) -> Any:
    return lambda array, start: _vector if _is_contiguous(array) else None


@type_callable(store)
def _type_store(context: Any) -> Any:
    return lambda array, start, vector: types.none if _is_contiguous(array) and array.mutable else None


@type_callable(positive_part)
def _type_positive_part(context: Any) -> Any:
    return lambda vector: _vector if vector == _vector else None


@type_callable(lane_sum)
def _type_lane_sum(context: Any) -> Any:
    return lambda vector: types.float32 if vector == _vector else None


@type_callable(operator.add)
def _type_add(context: Any) -> Any:
    return lambda left, right: _vector if (left, right) == (_vector, _vector) else None


@type_callable(operator.mul)
def _type_multiply(context: Any) -> Any:
    return lambda left, right: _vector if left in (types.float32, _vector) and right == _vector else None


def _is_contiguous(array: types.Type) -> bool:
    return isinstance(array, types.Array) and (array.dtype, array.ndim, array.layout) == (types.float32, 1, "C")


# The machine code


@lower_builtin(load, types.Array, types.Integer)
def _lower_load(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    return builder.load(_address(context, builder, signature, arguments), align=_ALIGNMENT)


@lower_builtin(store, types.Array, types.Integer, _VectorType)
def _lower_store(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    builder.store(arguments[2], _address(context, builder, signature, arguments), align=_ALIGNMENT)
    return context.get_dummy_value()


@lower_builtin(positive_part, _VectorType)
def _lower_positive_part(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    (vector,) = arguments
    zeros = _VECTOR([0.0] * LANES)
    return builder.select(builder.fcmp_ordered(">", vector, zeros), vector, zeros)


@lower_builtin(lane_sum, _VectorType)
def _lower_lane_sum(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    (vector,) = arguments
    while half := vector.type.count // 2:
        vector = builder.fadd(_take(builder, vector, range(half)), _take(builder, vector, range(half, 2 * half)))
    return builder.extract_element(vector, _INDEX(0))


@lower_builtin(operator.add, _VectorType, _VectorType)
def _lower_add(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    return builder.fadd(*arguments)


@lower_builtin(operator.mul, _VectorType, _VectorType)
def _lower_multiply(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    return builder.fmul(*arguments)


@lower_builtin(operator.mul, types.float32, _VectorType)
def _lower_scale(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    factor, vector = arguments
    in_first_lane = builder.insert_element(_VECTOR(ir.Undefined), factor, _INDEX(0))
    return builder.fmul(_take(builder, in_first_lane, [0] * LANES), vector)


def _take(builder: ir.IRBuilder, vector: ir.Value, lanes: Sequence[int]) -> ir.Value:
    indices = ir.VectorType(_INDEX, len(lanes))(list(lanes))
    return builder.shuffle_vector(vector, vector, indices)


def _address(context: Any, builder: ir.IRBuilder, signature: Any, arguments: Any) -> ir.Value:
    """Return a pointer to the vector that the first two arguments name: an array, and a position in it."""
    array = context.make_array(signature.args[0])(context, builder, arguments[0])
    return builder.bitcast(builder.gep(array.data, [arguments[1]]), _VECTOR.as_pointer())
