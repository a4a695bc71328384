"""Write `allocenv/jit/kernel_list.json`: `make kernel-list`.

It runs small versions of the usual commands, and records the kernels that Python calls. Numba's type inference then
shows which kernels those call. With a warm cache, nothing is compiled.
"""

import ast
import inspect
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from functools import cache
from graphlib import TopologicalSorter
from pkgutil import resolve_name
from typing import NamedTuple
from unittest import mock

import numba
from numba import types
from numba.core import compiler, typed_passes
from numba.core.compiler_lock import global_compiler_lock

import allocenv
from allocenv.cli.compile import JOBS, ONE_UPDATE, THEN, in_empty_folder, run_command
from allocenv.jit.dispatcher import InnerDispatcher, KernelDispatcher
from allocenv.jit.kernel_list import KERNEL_LIST_FILE, ArgumentTypes, KernelList, ListedKernel, listed_name
from allocenv.jit.tuples import TupleAddress
from allocenv.playing.shards import SIZE_VARIABLE
from allocenv.problems.registry import built_in_names

MIN_SECONDS = 1.0  # of a listed job

# Compile time grows with the nodes of the syntax tree. A kernel that is not inlined also optimises those that are.
SECONDS_PER_KERNEL = 0.02
SECONDS_PER_NODE = 4e-4
SECONDS_PER_OPTIMISED_NODE = 2e-4


class Call(NamedTuple):
    """A kernel with the types of its arguments."""

    name: str
    is_twin: bool
    argument_types: ArgumentTypes

    @classmethod
    def of(cls, dispatcher: InnerDispatcher, argument_types: ArgumentTypes) -> Call:
        return cls(listed_name(dispatcher.py_func), not isinstance(dispatcher, KernelDispatcher), argument_types)


# What Python calls


@contextmanager
def recording() -> Iterator[set[Call]]:
    """Collect the library's kernels that Python calls within the block."""
    calls = set()
    plain_call, plain_compile = KernelDispatcher.__call__, KernelDispatcher.compile

    def call(dispatcher, *arguments, **named):
        result = plain_call(dispatcher, *arguments, **named)
        if len(dispatcher.overloads) == 1:  # `typeof` is slow
            calls.add(Call.of(dispatcher, *dispatcher.overloads))
        else:
            bound = inspect.signature(dispatcher.py_func).bind(*arguments, **named)
            calls.add(Call.of(dispatcher, tuple(map(numba.typeof, bound.args))))
        return result

    def compile(dispatcher, argument_types):  # `direct` goes round `__call__`
        calls.add(Call.of(dispatcher, argument_types))
        return plain_compile(dispatcher, argument_types)

    with mock.patch.object(KernelDispatcher, "__call__", call), mock.patch.object(KernelDispatcher, "compile", compile):
        yield calls


def calls_of_first_steps(problem: str) -> set[Call]:
    """Return the kernels that an environment calls until it has made a whole decision."""
    with recording() as calls:
        env = allocenv.make(problem)
        obs, _ = env.reset(seed=0)
        for _ in range(2):
            obs, *_ = env.step(obs["action_mask"].argmax())
    return calls


def calls_by_job() -> dict[str, set[Call]]:
    """Return the kernels of each environment, of each command of `allocenv compile`, and of the default evaluations."""
    jobs = {}
    for problem in built_in_names():
        jobs[f"step {problem}"] = calls_of_first_steps(problem)

        for commands in JOBS[problem]:
            with in_empty_folder():
                for command in commands.split(THEN):
                    name = command.removesuffix(f" {ONE_UPDATE}")  # as `train` announces it
                    jobs[name] = calls_of(command)
                    if name == f"train {problem}/two_stage":
                        jobs[f"evaluate runs/{problem}"] = calls_of("evaluate runs --limit 1")

        with in_empty_folder():
            jobs[f"evaluate {problem}"] = calls_of(f"evaluate {problem} --limit 1 --seconds 0.05")
    return jobs


def calls_of(command: str) -> set[Call]:
    """Return the kernels that a command calls if it finds no earlier results."""
    print(command, file=sys.stderr)
    with recording() as calls, mock.patch.dict(os.environ, {SIZE_VARIABLE: "0"}):
        run_command(command)
    return calls


def modules_without_torch(modules: set[str]) -> set[str]:
    """Return those of the modules that import no torch. A helper would need longer for that than for their kernels."""
    script = (
        "import sys; sys.modules['torch'] = None\n"
        "for name in sys.argv[1:]:\n"
        "    try: __import__(name); print(name)\n"
        "    except ImportError: pass"
    )
    return set(subprocess.check_output([sys.executable, "-c", script, *modules], text=True).split())


# What kernels call


class _TypeInference(compiler.CompilerBase):
    """The beginning of numba's pipeline."""

    def define_pipelines(self):
        pipeline = compiler.DefaultPassBuilder.define_untyped_pipeline(self.state)
        pipeline.add_pass(typed_passes.NopythonTypeInference)
        pipeline.finalize()
        return [pipeline]

    def _compile_core(self):
        self.define_pipelines()[0].run(self.state)
        return mock.Mock(typing_error=None)


@cache
def callees_of(name: str, argument_types: ArgumentTypes) -> frozenset[Call]:
    """Return the kernels that numba needs for this one, with all the types that it tries."""
    dispatcher = resolve_name(name)
    inference = copy(dispatcher._compiler)
    inference.pipeline_class = _TypeInference

    callees = set()
    plain_compile = InnerDispatcher.compile

    def compile(callee, callee_types):
        callees.add(Call.of(callee, callee_types))
        with mock.patch.object(InnerDispatcher, "compile", plain_compile):  # the cache may lack it
            return plain_compile(callee, callee_types)

    with global_compiler_lock, mock.patch.object(InnerDispatcher, "compile", compile):
        inference.compile(argument_types, None)
    return frozenset(callee for callee in callees if callee.name != name)


def call_graph(entries: set[Call]) -> dict[Call, frozenset[Call]]:
    """Return the callees of these kernels, and theirs in turn."""
    graph = {}
    waiting = list(entries)
    for call in waiting:
        if call not in graph:
            graph[call] = callees_of(call.name, call.argument_types)
            waiting += graph[call]
    return graph


@cache
def n_nodes(name: str) -> int:
    """Return the size of a kernel's body, which unlike its bytecode is the same in every version of Python."""
    (function,) = ast.parse(inspect.getsource(resolve_name(name).py_func)).body
    return sum(1 for statement in function.body for _ in ast.walk(statement))


def _is_inlined(call: Call) -> bool:
    return call.is_twin and not resolve_name(call.name).is_separate


def _optimised_with(call: Call) -> set[Call]:
    return {call}.union(*map(_optimised_with, filter(_is_inlined, callees_of(call.name, call.argument_types))))


@cache
def estimated_seconds(call: Call) -> float:
    optimised = () if _is_inlined(call) else _optimised_with(call)
    seconds = SECONDS_PER_KERNEL + SECONDS_PER_NODE * n_nodes(call.name)
    return round(seconds + SECONDS_PER_OPTIMISED_NODE * sum(n_nodes(each.name) for each in optimised), 2)


# The file


def describe_type(numba_type: types.Type, indices: dict[tuple, int]) -> int:
    """Return the index of a type's row, after adding it to `indices`. `KernelList.numba_type` does the reverse."""
    if isinstance(numba_type, types.Array):
        row = ("array", _scalar_name(numba_type.dtype), numba_type.ndim, numba_type.layout, not numba_type.mutable)
    elif isinstance(numba_type, types.BaseTuple):
        kind = "address" if isinstance(numba_type, TupleAddress) else "tuple"
        tuple_class = getattr(numba_type, "instance_class", tuple)
        row = (kind, listed_name(tuple_class), *(describe_type(field, indices) for field in numba_type))
    else:
        row = ("scalar", _scalar_name(numba_type))
    return indices.setdefault(row, len(indices))


def _scalar_name(numba_type: types.Type) -> str:
    name = "boolean" if numba_type == types.boolean else str(numba_type)
    assert getattr(types, name, None) == numba_type, f"The list of kernels has no form for the type {numba_type}."
    return name


def build_list(jobs: dict[str, set[Call]]) -> KernelList:
    """Return the list for these jobs."""
    modules = modules_without_torch({call.name.partition(":")[0] for calls in jobs.values() for call in calls})
    jobs = {job: {call for call in calls if call.name.partition(":")[0] in modules} for job, calls in jobs.items()}

    # A job too small for helpers, such as `data generate vm`, would be taken for the beginning of every larger one.
    jobs = {job: calls for job, calls in jobs.items() if sum(map(estimated_seconds, call_graph(calls))) > MIN_SECONDS}

    graph = call_graph(set().union(*jobs.values()))
    seconds = {call: estimated_seconds(call) for call in graph}

    # A kernel's chain is its own time, and that of the longest chain among its callers.
    chains = dict(seconds)
    for call in reversed(list(TopologicalSorter(graph).static_order())):
        for callee in graph[call]:
            chains[callee] = max(chains[callee], seconds[callee] + chains[call])

    calls = sorted(graph, key=lambda call: (-round(chains[call], 2), call.name, str(call)))
    position = {call: index for index, call in enumerate(calls)}

    type_indices = {}
    kernels = [
        ListedKernel(
            name=call.name,
            is_twin=call.is_twin,
            seconds=seconds[call],
            arguments=[describe_type(argument, type_indices) for argument in call.argument_types],
            callees=sorted(map(position.get, graph[call])),
        )
        for call in calls
    ]
    return KernelList(list(type_indices), kernels, {job: sorted(map(position.get, jobs[job])) for job in jobs})


def as_json(listed: KernelList) -> str:
    """Return the file's text, with a line for each row."""
    jobs = ",\n".join(f"{json.dumps(job)}: {json.dumps(entries)}" for job, entries in listed.jobs.items())
    type_rows, kernel_rows = (",\n".join(map(json.dumps, table)) for table in (listed.type_rows, listed.kernels))
    return f'{{"jobs": {{\n{jobs}\n}}, "types": [\n{type_rows}\n], "kernels": [\n{kernel_rows}\n]}}\n'


if __name__ == "__main__":
    new_list = build_list(calls_by_job())
    KERNEL_LIST_FILE.write_text(as_json(new_list), encoding="utf-8")
    print(f"Wrote {len(new_list.kernels)} kernels of {len(new_list.jobs)} jobs to {KERNEL_LIST_FILE}.")
