"""Numba dispatchers that compile kernels with a third of the work.

Numba builds two wrappers, for Python and for C, for every kernel and signature. Each unpacks some fifty arrays, and
callers include them. It also recompiles a helper for every literal and integer width that a caller passes. So a kernel
that other kernels call has a twin without wrappers, compiled for one integer and one float type, and only as far as
its callers need it. The twin of a *separate* kernel is compiled to machine code once, for all of its callers.
Hence a kernel must not rely on the overflow of a 32-bit argument.

This module overrides private parts of numba, whose arguments have no public types. `decorators.py` uses it only with
the versions that it was tested on.
"""

import gc
import secrets
from typing import Any

from llvmlite import binding, ir
from numba import types
from numba.core import compiler, config, sigutils
from numba.core.codegen import JITCodeLibrary
from numba.core.compiler_lock import global_compiler_lock
from numba.core.registry import CPUDispatcher, cpu_target

from allocenv.jit.ahead import side_by_side
from allocenv.jit.cache import KernelCache
from allocenv.jit.kernel_list import ArgumentTypes
from allocenv.utils.pause import paused

_ENVIRONMENT_PREFIX = "_ZN08NumbaEnv"

# The separate kernels whose machine code this process has loaded, by their ids. LLVM must not get a symbol twice.
_loaded_parts: dict[int, JITCodeLibrary] = {}


class _Flags(compiler.Flags):  # type: ignore[misc]
    """Compiler flags with a fast comparison, which numba makes for every operation whose type it infers."""

    def __hash__(self) -> int:
        return hash(frozenset(self._values))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Flags) and self._values == other._values


class _Library(JITCodeLibrary):  # type: ignore[misc]
    """Code whose functions are optimised lightly on their own: the passes over the whole module do it again.

    Attributes:
        parts: the machine code of each separate kernel that this code needs, by a random id, and callees first. It is
            stored with this code, so that no entry of the cache depends on another.
    """

    def __init__(self, codegen: Any, name: str) -> None:
        super().__init__(codegen, name)
        self.parts: dict[int, bytes] = {}

    def add_linking_library(self, library: Any) -> None:
        super().add_linking_library(library)
        self.parts |= getattr(library, "parts", {})

    def serialize_using_object_code(self) -> Any:
        return self.parts, self._serialize_own_code()

    def _serialize_own_code(self) -> Any:
        return super().serialize_using_object_code()

    @classmethod
    def _unserialize(cls, codegen: Any, state: Any) -> Any:
        parts, own_code = state
        for part_id, machine_code in parts.items():
            if part_id not in _loaded_parts:
                part = JITCodeLibrary(codegen, f"part {part_id}")
                part.enable_object_caching()
                part._set_compiled_object(machine_code)
                part._finalize_final_module()
                _loaded_parts[part_id] = part

        library = super()._unserialize(codegen, own_code)
        library.parts = parts
        return library

    def _optimize_functions(self, module: Any) -> None:
        full_level = config.OPT
        config.OPT = 1
        try:
            super()._optimize_functions(module)
        finally:
            config.OPT = full_level


class _InlineLibrary(_Library):
    """Intermediate code that is optimised and compiled to machine code only as part of its calling kernels."""

    def _optimize_final_module(self) -> None: ...

    def _finalize_final_module(self) -> None:
        self._finalize_dynamic_globals()
        self._finalized = True

    def get_pointer_to_function(self, name: str) -> int:
        return 0

    @property
    def codegen(self) -> Any:
        return self

    def set_env(self, name: str, environment: Any) -> None:
        """Do nothing: the calling kernels set it."""

    def _serialize_own_code(self) -> Any:
        return self.serialize_using_bitcode()


class _SeparateLibrary(_InlineLibrary):
    """Code that becomes one of the `parts`. Its calling kernels get no intermediate code, and call it by its symbol."""

    _final_module: binding.ModuleRef

    def _finalize_final_module(self) -> None:
        part = JITCodeLibrary(self._codegen, self.name)
        part.enable_object_caching()
        part._final_module = self._final_module
        part.finalize()
        assert not part.has_dynamic_globals, f"{self.name} holds an address, and its callers would be cached with it."

        part_id = secrets.randbits(64)
        self.parts[part_id] = part._get_compiled_object()
        _loaded_parts[part_id] = part

        # The callers set the environments that they see, which `print` needs. Numba links no module without a function.
        remainder = self.create_ir_module(self.name)
        ir.Function(remainder, ir.FunctionType(ir.VoidType(), ()), "unused")
        for variable in part._final_module.global_variables:
            if variable.name.startswith(_ENVIRONMENT_PREFIX):
                cpu_target.target_context.declare_env_global(remainder, variable.name)

        self._final_module = binding.parse_assembly(str(remainder))
        super()._finalize_final_module()


class _Compiler(compiler.Compiler):  # type: ignore[misc]
    """A compiler that gives each function a symbol of its own.

    Numba tells functions of one name apart by a counter, which starts anew in each process. Two processes could thus
    cache two kernels of one factory under the same symbol, and a third would link only one of them.
    """

    def _compile_bytecode(self) -> Any:
        self.state.func_id.unique_id = secrets.randbits(64)
        return super()._compile_bytecode()


class _SeparateCompiler(_Compiler):
    """The compiler of a separate twin. The functions that numba compiles on the way are inlined as always."""

    def _compile_bytecode(self) -> Any:
        self.state.library = _SeparateLibrary(self.state.targetctx.codegen(), self.state.func_id.func_qualname)
        return super()._compile_bytecode()


class InnerDispatcher(CPUDispatcher):  # type: ignore[misc]
    """Dispatcher of a kernel called by other kernels, with our cache and clock."""

    library: type[_Library] = _InlineLibrary
    is_separate = False

    def __init__(self, py_func: Any, locals: Any = None, targetoptions: Any = None) -> None:
        super().__init__(py_func, locals, targetoptions)
        self._cache = KernelCache(self)
        self._compiler._customize_flags = _Flags
        self._compiler.pipeline_class = _Compiler

    def compile(self, sig: Any) -> Any:
        return self._compile_here(sig)

    def is_compiled(self, argument_types: ArgumentTypes) -> bool:
        """Return whether this process or the cache has machine code for these types."""
        return argument_types in self.overloads or self._cache.has_entry(argument_types)

    def compile_unless_begun(self, argument_types: ArgumentTypes) -> bool:
        """Compile the kernel for these types. Return False at once if another process is doing so."""
        n_outer_locks = self._cache.n_locks
        try:
            is_claimed = self._cache.claim(argument_types)
            if is_claimed:
                self._compile_here(argument_types)
            return is_claimed
        finally:
            self._cache.release_locks(keep=n_outer_locks)

    def _compile_here(self, sig: Any) -> Any:
        with global_compiler_lock, paused():
            codegen = self.targetctx.codegen()
            previous_library = codegen._library_class
            n_outer_locks = self._cache.n_locks
            was_collecting = gc.isenabled()

            codegen._library_class = self.library
            gc.disable()  # numba creates millions of live objects; scanning them takes a fifth of its time
            try:
                return super().compile(sig)
            finally:
                if was_collecting:
                    gc.enable()
                codegen._library_class = previous_library
                self._cache.release_locks(keep=n_outer_locks)


class KernelDispatcher(InnerDispatcher):
    """Dispatcher of a kernel called from Python. Other kernels call its twin."""

    library = _Library

    def __init__(self, py_func: Any, locals: Any = None, targetoptions: Any = None, is_separate: bool = False) -> None:
        super().__init__(py_func, locals, {**targetoptions, "no_cfunc_wrapper": True})
        self.twin = InnerDispatcher(py_func, locals, {**self.targetoptions, "no_cpython_wrapper": True})

        self.is_separate = self.twin.is_separate = is_separate
        if is_separate:
            self.twin._compiler.pipeline_class = _SeparateCompiler

    def compile(self, sig: Any) -> Any:
        argument_types = tuple(sigutils.normalize_signature(sig)[0])
        if self.is_compiled(argument_types):
            return self._compile_here(sig)

        with global_compiler_lock, paused(), side_by_side(self, argument_types):
            return self._compile_here(sig)

    def add_overload(self, result: Any) -> None:
        for environment in result._find_referenced_environments():
            result.codegen.set_env(environment.env_name, environment)
        super().add_overload(result)

    def get_call_template(self, args: Any, kws: Any) -> Any:
        wide_args = tuple(_widest(numba_type) for numba_type in args)
        wide_kws = {name: _widest(numba_type) for name, numba_type in kws.items()}
        return self.twin.get_call_template(wide_args, wide_kws)

    def get_overload(self, sig: Any) -> Any:
        return self.twin.get_overload(sig)


def _widest(numba_type: types.Type) -> types.Type:
    """Return the widest type of the same kind of number."""
    numba_type = types.unliteral(numba_type)
    if isinstance(numba_type, types.Integer) and numba_type != types.uint64:
        return types.int64
    return types.float64 if isinstance(numba_type, types.Float) else numba_type
