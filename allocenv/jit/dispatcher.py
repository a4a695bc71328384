"""Numba dispatchers that compile kernels with a third of the work.

Numba builds two wrappers, for Python and for C, for every kernel and signature. Each unpacks some fifty arrays, and
callers include them. It also recompiles a helper for every literal and integer width that a caller passes. So a kernel
that other kernels call has a twin without wrappers, compiled for one integer and one float type, and only as far as
its callers need it.
Hence a kernel must not rely on the overflow of a 32-bit argument.

This module overrides private parts of numba, whose arguments have no public types. `decorators.py` uses it only with
the versions that it was tested on.
"""

import gc
import secrets
from typing import Any

from numba import types
from numba.core import compiler, config
from numba.core.codegen import JITCodeLibrary
from numba.core.compiler_lock import global_compiler_lock
from numba.core.registry import CPUDispatcher

from allocenv.jit.cache import KernelCache
from allocenv.utils.pause import paused


class _Flags(compiler.Flags):  # type: ignore[misc]
    """Compiler flags with a fast comparison, which numba makes for every operation whose type it infers."""

    def __hash__(self) -> int:
        return hash(frozenset(self._values))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Flags) and self._values == other._values


class _Library(JITCodeLibrary):  # type: ignore[misc]
    """Code whose functions are optimised lightly on their own: the passes over the whole module do it again."""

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

    def serialize_using_object_code(self) -> Any:
        return self.serialize_using_bitcode()


class _Compiler(compiler.Compiler):  # type: ignore[misc]
    """A compiler that gives each function a symbol of its own.

    Numba tells functions of one name apart by a counter, which starts anew in each process. Two processes could thus
    cache two kernels of one factory under the same symbol, and a third would link only one of them.
    """

    def _compile_bytecode(self) -> Any:
        self.state.func_id.unique_id = secrets.randbits(64)
        return super()._compile_bytecode()


class InnerDispatcher(CPUDispatcher):  # type: ignore[misc]
    """Dispatcher of a kernel called by other kernels, with our cache and clock."""

    library: type[_Library] = _InlineLibrary

    def __init__(self, py_func: Any, locals: Any = None, targetoptions: Any = None) -> None:
        super().__init__(py_func, locals or {}, targetoptions or {})  # numba 0.61 takes no None
        self._cache = KernelCache(self)
        self._compiler._customize_flags = _Flags
        self._compiler.pipeline_class = _Compiler

    def compile(self, sig: Any) -> Any:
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

    def __init__(self, py_func: Any, locals: Any = None, targetoptions: Any = None) -> None:
        super().__init__(py_func, locals, {**targetoptions, "no_cfunc_wrapper": True})
        self.twin = InnerDispatcher(py_func, locals, {**self.targetoptions, "no_cpython_wrapper": True})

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
