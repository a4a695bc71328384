"""NamedTuples that kernels pass by address.

Numba passes a NamedTuple by value, as seven to eleven words for each of its arrays. A state of fifty arrays then makes
every call slow, and every signature so long that most of the compile time goes into copying it. A class that is
decorated with `by_address` is unpacked once, when Python calls a kernel, and is a single pointer from then on.

This module uses numba's extension interface for types of its own. It changes nothing for any other class.
"""

from collections.abc import Iterator
from hashlib import blake2b
from typing import Any

from llvmlite import binding, ir
from numba import types
from numba.core.imputils import impl_ret_borrowed
from numba.extending import (
    NativeValue,
    box,
    lower_builtin,
    lower_getattr_generic,
    models,
    register_model,
    typeof_impl,
    unbox,
)

NAME_DIGEST_BYTES = 6
_INDEX = ir.IntType(32)
_PYTHON_OBJECT = ir.IntType(8).as_pointer()


def by_address[TupleClass: type[tuple[Any, ...]]](tuple_class: TupleClass) -> TupleClass:
    """Make kernels receive a NamedTuple as one pointer. Use it for every NamedTuple of arrays that kernels take.

    The pointer is valid until the call from Python returns, so compiled code must not store it. A tuple that a kernel
    builds itself is still passed by value.
    """
    typeof_impl.register(tuple_class)(_type_of)
    return tuple_class


class TupleAddress(types.NamedTuple):  # type: ignore[misc]
    """The numba type of the address of a struct that holds a NamedTuple's fields, followed by the Python tuple."""

    def __init__(self, field_types: tuple[types.Type, ...], tuple_class: type) -> None:
        super().__init__(field_types, tuple_class)

        # The name is part of every symbol, and in full it would list the types of all fields.
        description = f"{tuple_class.__module__}.{self.name}{self.fields}"
        digest = blake2b(description.encode(), digest_size=NAME_DIGEST_BYTES).hexdigest()
        self.name: str = f"{tuple_class.__name__}_{digest}"

    def struct_type(self, data_models: Any) -> ir.LiteralStructType:
        """Return the LLVM type of the struct. It contains nested tuples in place."""
        members = [
            field.struct_type(data_models) if isinstance(field, TupleAddress) else data_models[field].get_value_type()
            for field in self
        ]
        return ir.LiteralStructType([*members, _PYTHON_OBJECT])


@register_model(TupleAddress)
class _TupleAddressModel(models.PrimitiveModel):  # type: ignore[misc]
    def __init__(self, data_models: Any, address_type: TupleAddress) -> None:
        super().__init__(data_models, address_type, address_type.struct_type(data_models).as_pointer())

    def from_argument(self, builder: ir.IRBuilder, address: ir.Value) -> ir.Value:
        """Tell LLVM that the struct can always be read, and that nothing changes it during the call.

        It can then read a field once before a loop, and keep it in a register.
        """
        if isinstance(address, ir.Argument):
            target = binding.create_target_data(builder.module.data_layout)
            address.attributes.dereferenceable = self.be_type.pointee.get_abi_size(target)
            address.attributes.align = self.be_type.pointee.get_abi_alignment(target)
            address.attributes.update({"noalias", "readonly"})  # `add` does not know the second
        return address


def _type_of(value: tuple[Any, ...], context: Any) -> types.Type | None:
    """Return the numba type of a value of a decorated class."""
    field_types = tuple(typeof_impl(field, context) for field in value)
    if None in field_types:
        return None

    if context.purpose.name == "constant":  # a global is compiled into the kernel, and has no address
        return types.BaseTuple.from_types(field_types, type(value))
    return TupleAddress(field_types, type(value))


# From Python to a kernel, and back


@unbox(TupleAddress)
def _unbox(address_type: TupleAddress, python_tuple: ir.Value, unboxer: Any) -> NativeValue:
    """Unpack a tuple into a struct on the stack of the function that Python calls."""
    builder = unboxer.builder
    with builder.goto_entry_block():
        address = builder.alloca(address_type.struct_type(unboxer.context.data_model_manager))

    natives = []
    for field_type, python_field, pointer in _leaves(address_type, python_tuple, address, unboxer):
        if isinstance(field_type, types.Array) and not unboxer.context.enable_nrt:
            # The dispatcher has checked the type. Numba's own unboxing does so again, in five times the code.
            unboxer.pyapi.numba_array_adaptor(python_field, builder.bitcast(pointer, unboxer.pyapi.voidptr))
        else:
            native = unboxer.unbox(field_type, python_field)
            builder.store(native.value, pointer)
            natives.append((field_type, native))

    def release() -> None:
        for field_type, native in natives:
            if unboxer.context.enable_nrt:
                unboxer.context.nrt.decref(builder, field_type, native.value)
            if native.cleanup is not None:
                native.cleanup()

    is_error = ir.IntType(1)(0)
    for _, native in natives:
        is_error = builder.or_(is_error, native.is_error)
    return NativeValue(address, is_error=is_error, cleanup=release)


def _leaves(
    address_type: TupleAddress, python_tuple: ir.Value, address: ir.Value, unboxer: Any
) -> Iterator[tuple[types.Type, ir.Value, ir.Value]]:
    """Yield the type, the Python object and the place in the struct of each field, also of nested tuples."""
    unboxer.builder.store(python_tuple, _member(unboxer.builder, address, len(address_type)))

    for position, field_type in enumerate(address_type):
        python_field = unboxer.pyapi.tuple_getitem(python_tuple, position)
        pointer = _member(unboxer.builder, address, position)
        if isinstance(field_type, TupleAddress):
            yield from _leaves(field_type, python_field, pointer, unboxer)
        else:
            yield field_type, python_field, pointer


@box(TupleAddress)
def _box(address_type: TupleAddress, address: ir.Value, boxer: Any) -> ir.Value:
    """Return the Python tuple from which the struct was filled."""
    python_tuple = boxer.builder.load(_member(boxer.builder, address, len(address_type)))
    boxer.pyapi.incref(python_tuple)
    return python_tuple


# Fields


@lower_getattr_generic(TupleAddress)
def _field_by_name(
    context: Any, builder: ir.IRBuilder, address_type: TupleAddress, address: ir.Value, name: str
) -> ir.Value:
    return _field(context, builder, address_type, address, address_type.fields.index(name))


@lower_builtin("static_getitem", TupleAddress, types.IntegerLiteral)
def _field_by_position(
    context: Any, builder: ir.IRBuilder, signature: Any, arguments: tuple[ir.Value, int]
) -> ir.Value:
    address_type, _ = signature.args
    address, position = arguments
    return _field(context, builder, address_type, address, position % len(address_type))


def _field(
    context: Any, builder: ir.IRBuilder, address_type: TupleAddress, address: ir.Value, position: int
) -> ir.Value:
    field_type = address_type[position]
    pointer = _member(builder, address, position)
    if isinstance(field_type, TupleAddress):
        return pointer

    return impl_ret_borrowed(context, builder, field_type, builder.load(pointer))


def _member(builder: ir.IRBuilder, address: ir.Value, position: int) -> ir.Value:
    return builder.gep(address, [_INDEX(0), _INDEX(position)], inbounds=True)
