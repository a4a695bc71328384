"""The list of kernels fits today's code."""

import dis
import inspect
from pkgutil import resolve_name

import pytest
from numba.core.dispatcher import Dispatcher

from allocenv.jit.kernel_list import kernel_list, listed_name
from allocenv.problems.registry import built_in_names
from allocenv.utils.processes.compilers import expected_jobs
from tests.jit.kernel_list import Call, build_list, calls_by_job, calls_of_first_steps

OUTDATED = "The list of kernels is outdated. Run `make kernel-list`."
MAIN_PROBLEMS = ("vm", "storage", "task", "budget")


def calls_in(listed, indices):
    return {Call(*listed.kernels[index][:2], listed.argument_types(index)) for index in indices}


def callees_named_in(function):
    names = [each.argval for each in dis.get_instructions(function) if each.opname == "LOAD_GLOBAL"]
    values = [function.__globals__.get(name) for name in names if name != function.__name__]
    return {listed_name(value.py_func) for value in values if isinstance(value, Dispatcher)}


def test_every_listed_kernel_exists_with_these_arguments_and_callees():
    listed = kernel_list()

    for kernel in listed.kernels:
        module, _, name = kernel.name.partition(":")
        dispatcher = getattr(resolve_name(module), name, None)
        assert isinstance(dispatcher, Dispatcher), f"{OUTDATED} {kernel.name} is gone."

        function = dispatcher.py_func
        listed_callees = {listed.kernels[index].name for index in kernel.callees}
        assert listed_callees >= callees_named_in(function), f"{OUTDATED} {kernel.name} calls other kernels."
        assert len(kernel.arguments) == len(inspect.signature(function).parameters), f"{OUTDATED} See {kernel.name}."


def test_every_listed_tuple_has_as_many_fields_as_its_class():
    for kind, name, *fields in kernel_list().type_rows:
        if kind in ("tuple", "address") and name != "builtins:tuple":
            assert len(resolve_name(name)._fields) == len(fields), f"{OUTDATED} {name} has other fields."


def test_each_kernel_comes_after_its_callees():
    assert all(callee < index for index, kernel in enumerate(kernel_list().kernels) for callee in kernel.callees)


@pytest.mark.parametrize(
    "problem",
    [name if name in MAIN_PROBLEMS else pytest.param(name, marks=pytest.mark.slow) for name in built_in_names()],
)
def test_an_environment_calls_the_listed_kernels_with_the_listed_types(problem):
    listed = kernel_list()
    expected_jobs.clear()

    assert calls_of_first_steps(problem) <= calls_in(listed, listed.jobs[f"step {problem}"]), OUTDATED
    assert expected_jobs == {f"step {problem}"}


def test_every_default_training_is_listed_under_the_name_that_train_announces():
    assert {f"train {problem}/two_stage" for problem in built_in_names()} <= kernel_list().jobs.keys(), OUTDATED


@pytest.mark.long
def test_the_commands_call_no_kernel_that_is_not_listed():
    listed, fresh = kernel_list(), build_list(calls_by_job())

    assert calls_in(fresh, range(len(fresh.kernels))) <= calls_in(listed, range(len(listed.kernels))), OUTDATED
