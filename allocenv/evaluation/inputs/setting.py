"""Resolving the problem and instances to evaluate on, from the user's arguments. No agent has a say in them."""

import os
import pickle
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config import build_problem
from allocenv.core import Instance, Problem
from allocenv.core.instances.instance_sets import (
    SAMPLED_SETS,
    TEST,
    TEST_SEED,
    GeneratedSet,
    bare_name,
    full_name,
    sample_set,
    take,
)
from allocenv.core.instances.origin import GENERATED, SYNTHETIC
from allocenv.core.instances.stored_sets import is_stored_set, read_index, read_members
from allocenv.core.instances.supply import (
    InstanceFunction,
    Supply,
    describe_source,
    find_supply,
    is_supplied,
    is_users_path,
    prefer_paths,
    source_names,
)
from allocenv.core.problem.interface import with_interface
from allocenv.core.solving.room import with_room_for
from allocenv.evaluation.inputs.near_copies import find_near_copies, near_copy_cautions
from allocenv.problems.origins import origin_of
from allocenv.problems.registry import (
    PROBLEMS,
    built_in,
    form_name,
    has_default_params,
    resolve_form,
    spec_of,
    split_form,
    validate_generator_params,
)
from allocenv.problems.unused_params import validate_params_used
from allocenv.problems.variants import added_params, as_variant, changed_defaults, control_class
from allocenv.utils.code.imports import import_path, is_import_path
from allocenv.utils.errors import UserError, one_line
from allocenv.utils.files.folders import skipped_file_notes
from allocenv.utils.notes import Note, Weight
from allocenv.wrappers.conversion import as_problem

GIVEN_SET = "given"  # the set name for instances passed as objects

BUILT_IN_TEST_INSTANCES = 100  # the fewest for a verdict; with 20, a lead of 10% on `vm` is not significant

# Without a limit, a generator draws no more instances than fit into this much memory, which each worker needs again.
MAX_SET_BYTES = 100_000_000
MIN_LARGE_INSTANCES = 5

# The verdict on a user's problem gets as many instances as have this many decisions, up to a limit.
TEST_DECISIONS = 30_000
MAX_TEST_INSTANCES = 400

#: The name of a set, or anything that a built-in problem takes as its `source`.
Instances: TypeAlias = str | os.PathLike[str] | Sequence[Instance] | Mapping[str, Instance] | Callable[..., Instance]

#: Given a problem on a user's files and the names of the parameters that are set, it returns the others that suit them.
ParamsForFiles: TypeAlias = Callable[[Problem, Collection[str]], Mapping[str, Any]]


class Setting(NamedTuple):
    """The problem and the instances on which all methods are evaluated."""

    problem_name: str  # includes the form, as in `storage/migration`
    problem: Problem  # resized to fit the instances
    params: Mapping[str, Any]  # set by the user, or by the instance set
    set_name: str  # includes the version suffix
    instances: list[tuple[str, Instance]]  # (label, instance) pairs
    notes: list[Note]
    has_more: bool = False  # whether a higher limit would give more instances
    origin: str = ""  # where the instances come from, such as `synthetic data`
    n_for_verdict: int = 0  # to how many instances a generated test set is extended if no search has to play them
    with_rivals: bool = False  # whether the problem's best heuristic was tuned for another setting; see `scale_methods`
    originals: Mapping[str, str] = {}  # near copy -> the instance with which it counts as one

    @property
    def is_generated(self) -> bool:
        """Whether the problem's own generator has made the instances."""
        return self.origin == SYNTHETIC and "source" not in self.params and self.has_more


def choose_setting(
    problem: str | Problem,
    params: Mapping[str, Any],
    instances: Instances,
    limit: int | None,
    agent_groups: Mapping[str, Sequence[Agent]],
    params_for_files: ParamsForFiles = lambda problem, given: {},
) -> Setting:
    """Resolve the arguments of `allocenv.evaluate` into a setting.

    Raises:
        UserError: an unknown problem, parameter or instance set, or a parameter that would have no effect.
    """
    agents = [agent for group in agent_groups.values() for agent in group]
    if isinstance(problem, str):
        problem, params = resolve_form(problem, params)
    problem_class = PROBLEMS.find(problem) if isinstance(problem, str) else type(problem)
    if isinstance(instances, os.PathLike):  # always a path, even if it has the name of a set
        names = {GIVEN_SET, *SAMPLED_SETS, *spec_of(problem_class).instance_sets, *problem_class.built_in_sources}
        instances = prefer_paths(os.fspath(instances), names)
    set_name = os.fspath(instances) if isinstance(instances, str | os.PathLike) else GIVEN_SET

    given_params = params
    stored_set = _stored_set(set_name, problem_class)
    if stored_set is not None:
        set_params = _stored_params(stored_set, problem_class)
        params = {key: value for key, value in params.items() if (key, value) not in set_params.items()}
    else:
        if _is_source(instances, problem_class):
            params = _with_source(params, instances)
            instances = set_name = TEST
        elif is_import_path(set_name):
            set_name = GIVEN_SET
        set_name = bare_name(set_name, spec_of(problem_class).instance_set_version)
        set_params = spec_of(problem_class).params_for(set_name)

    if isinstance(problem, str):
        problem_name = problem
        all_params = set_params | dict(params)
        problem = build_problem(problem_name, all_params, source=problem_name)
        if _reads_users_files(problem):
            suitable_params = params_for_files(problem, {*all_params, *changed_defaults(problem_class)})
            if changes := {name: value for name, value in suitable_params.items() if value != getattr(problem, name)}:
                all_params |= changes
                problem = build_problem(problem_name, all_params, source=problem_name)
    else:
        problem_name = built_in(problem_class) or problem_class.__name__
        problem = as_problem(problem, given_params)
        if params:  # the source that `instances` stands for
            problem = replace(problem, **params)  # type: ignore[type-var]
        all_params = _non_default_params(problem) | dict(params)

    validate_generator_params(problem_class, getattr(problem, "source", None), params)
    _validate_added_params(problem, all_params, agents)
    if all_params.get("source") is not None:
        all_params["source"] = describe_source(all_params["source"])

    if stored_set is None:
        members = _members(problem, instances, set_name)
    else:
        members = read_members(stored_set, problem.instance_class)
    n_that_fit = _n_that_fit(problem, members) if limit is None else None
    labelled_instances, has_more = take(members, limit or n_that_fit)
    _validate_labels([label for label, _ in labelled_instances])

    has_fixed_sizes = any(agent.has_fixed_sizes(problem_for(agent, problem)) for agent in agents)
    instance_list = [instance for _, instance in labelled_instances]
    resized_problem = _resize(problem, instance_list, set_name, has_fixed_sizes)

    # Parameters that size the spaces for a fixed-size agent do have an effect.
    params_determine_spaces = has_fixed_sizes and resized_problem is problem
    if not params_determine_spaces:
        validate_params_used(problem, params, set_name)

    problem_name = form_name(problem_name, all_params)
    notes = _parameter_notes(problem_name, all_params)
    notes += validated_notes(spec_of(problem).report.notes(problem, instance_list), "Report.notes")
    is_users_data = set_name in SAMPLED_SETS and _reads_users_files(problem)
    if is_users_data:
        notes += skipped_file_notes(
            source_names(getattr(problem, "source", None)), getattr(problem, "file_pattern", "*")
        )
    own_data = spec_of(problem).own_data
    originals = find_near_copies(labelled_instances, own_data) if is_users_data else {}
    notes += near_copy_cautions(originals, len(instance_list), own_data)
    if limit is not None and len(instance_list) < limit:
        notes.append(
            Note(f"The limit is {limit} instances, but this set has only {len(instance_list)}.", Weight.SETTING)
        )
    if n_that_fit is not None:
        text = f"These instances are large, so only {n_that_fit} are drawn to save memory. --limit draws more."
        notes.append(Note(text, Weight.SETTING))

    origin = origin_of(problem, set_name)
    has_usual_params = has_default_params(problem) or (bool(set_params) and all_params == set_params)
    is_own_generator = set_name in spec_of(problem).instance_sets and origin in (SYNTHETIC, GENERATED)
    with_rivals = not (is_own_generator and has_usual_params)
    may_extend = (
        limit is None and n_that_fit is None and set_name == TEST and isinstance(members, GeneratedSet) and has_more
    )
    if set_name != GIVEN_SET and stored_set is None:
        set_name = full_name(set_name, spec_of(problem).instance_set_version)
    return Setting(
        problem_name=problem_name,
        problem=resized_problem,
        params=all_params,
        set_name=set_name,
        instances=labelled_instances,
        notes=[*notes, *_training_notes(problem, agent_groups)],
        has_more=has_more,
        origin=origin,
        n_for_verdict=_size_for_verdict(resized_problem, instance_list[0]) if may_extend else 0,
        with_rivals=with_rivals,
        originals=originals,
    )


def problem_for(agent: Agent, problem: Problem) -> Problem:
    """Return the problem as the agent observes it and acts in it. Raises UserError if the problem rules that out."""
    record = agent.training_record
    if record is None:
        return problem.without_shaping()
    if control_class(record.problem_class) is control_class(type(problem)):
        problem = as_variant(problem, record.problem_class, record.params if record.card is None else {})

    interface = record.interface(type(problem))
    try:
        return with_interface(problem, interface).without_shaping()
    except UserError as error:
        raise UserError(f"{agent.name} acts with {_format_params(interface)}. {error}") from None


def validated_notes(notes: Sequence[object], hook: str) -> list[Note]:
    """Return what a problem's report has given as its notes. Raises UserError if one is a bare text, or the like."""
    for note in notes:
        if not isinstance(note, Note):
            expected = "notes such as allocenv.Note(TEXT, allocenv.Weight.SETTING)"
            raise UserError(f"{hook}: expected {expected}, got {one_line(repr(note), 60)}.")
    return [note for note in notes if isinstance(note, Note)]


def _n_that_fit(problem: Problem, members: Iterator[tuple[str, Instance]]) -> int | None:
    """Return how many instances of a built-in generator to draw, or None if the usual number takes little memory."""
    if not (built_in(type(problem)) and isinstance(members, GeneratedSet)):
        return None

    n_instances = max(MAX_SET_BYTES // len(pickle.dumps(list(members.first(1)))), MIN_LARGE_INSTANCES)
    return n_instances if n_instances < max(members.size, BUILT_IN_TEST_INSTANCES) else None


def _size_for_verdict(problem: Problem, example: Instance) -> int:
    if built_in(type(problem)):
        return BUILT_IN_TEST_INSTANCES
    return min(TEST_DECISIONS // max(problem.expected_steps(example), 1), MAX_TEST_INSTANCES)


def _members(problem: Problem, instances: Instances, set_name: str) -> Iterator[tuple[str, Instance]]:
    """Return the (label, instance) pairs of the named set, or of the instances passed as objects."""
    if isinstance(instances, str | os.PathLike) and not is_import_path(os.fspath(instances)):
        return problem.instance_set(set_name)
    if not (isinstance(instances, str | os.PathLike | Mapping) or callable(instances)):
        return ((f"{GIVEN_SET}-{index}", instance) for index, instance in enumerate(instances))

    supply: Supply[Instance] | None = find_supply(instances, types=(), size_of=lambda instance: ())
    if isinstance(supply, InstanceFunction):
        return sample_set(GIVEN_SET, supply.generate, TEST_SEED)
    return supply.test_set() if supply else iter(())


def _with_source(params: Mapping[str, Any], instances: Instances) -> dict[str, Any]:
    """Return the parameters with a user's files or function as the `source`, from which the test set is sampled."""
    if "source" in params:
        both = f"source={describe_source(params['source'])} or the instances {describe_source(instances)}"
        raise UserError(f"Expected either {both}, got both.")
    return {**params, "source": instances}


def _stored_set(name: str, problem_class: type[Problem]) -> Path | None:
    """Return the folder if `name` is one that `data generate --instances` has written, and no name of a set."""
    is_set_name = name in (GIVEN_SET, *spec_of(problem_class).instance_sets)
    return Path(name) if is_stored_set(name) and not is_set_name else None


def _stored_params(folder: Path, problem_class: type[Problem]) -> dict[str, Any]:
    """Return the parameters that go with a stored set. Raises UserError if it is a set of another problem."""
    index = read_index(folder)
    name = built_in(problem_class) or problem_class.__name__
    known_names = {name, *(import_path(base) for base in problem_class.__mro__)}
    if index.problem not in known_names:
        raise UserError(f"{folder}: expected instances of {name}, found those of {index.problem}.")

    # The files take the place of a function or list, and must not make us import any code.
    return {key: value for key, value in index.params.items() if key != "source" or not is_supplied(value)}


def _is_source(instances: object, problem_class: type[Problem]) -> bool:
    """Return whether these are files or code that the problem accepts as its source, and not a set or a list."""
    if "source" not in problem_class.sampling_params:
        return False
    if not isinstance(instances, str | os.PathLike):
        return callable(instances) or bool(source_names(instances))

    name = os.fspath(instances)
    set_names = {GIVEN_SET, TEST, *spec_of(problem_class).instance_sets}
    return name not in set_names and (os.path.exists(name) or is_supplied(name))


def _reads_users_files(problem: Problem) -> bool:
    """Return whether the problem's source names a user's files, other than a set that `data generate` has stored."""
    names = source_names(getattr(problem, "source", None))
    is_path = bool(names) and all(is_users_path(name, problem.built_in_sources) for name in names)
    return is_path and problem.instance_supply is None


def _validate_added_params(problem: Problem, params: Mapping[str, Any], agents: Sequence[Agent]) -> None:
    """Raise UserError if a parameter that a variant adds is set to another value than an agent keeps from training."""
    for name in added_params(type(problem)) & params.keys():
        value = getattr(problem, name)
        for agent in agents:
            own_value = getattr(problem_for(agent, problem), name, value)
            if own_value != value:
                raise UserError(f"{name}={value} has no effect on {agent.name}, which keeps {own_value}. Leave it out.")


def _validate_labels(labels: list[str]) -> None:
    if not labels:
        raise UserError("instances: expected at least one, got none.")
    if len(set(labels)) < len(labels):
        raise UserError(f"instances: expected different names, got {max(labels, key=labels.count)} twice.")


def _resize(problem: Problem, instances: Sequence[Instance], set_name: str, has_fixed_sizes: bool) -> Problem:
    """Return the problem, resized to fit the instances."""
    # User-supplied instances may have different resources, so the original sizes are kept only if an agent needs them.
    if set_name == GIVEN_SET and not has_fixed_sizes:
        return problem.for_instances(instances)
    return with_room_for(problem, instances)


def _non_default_params(problem: Any) -> dict[str, Any]:
    """Return the problem's numeric and string fields that differ from their defaults."""
    params = {}
    for field in fields(problem):
        value = getattr(problem, field.name)
        default = getattr(type(problem), field.name, None)
        if isinstance(value, int | float | str) and value != default:
            params[field.name] = value
    return params


def _parameter_notes(problem_name: str, params: Mapping[str, Any]) -> list[Note]:
    """Return a note with the parameters in use, apart from those that the table's title has."""
    _, form_params = split_form(problem_name)
    other_params = {name: value for name, value in params.items() if name not in (*form_params, "source")}
    return [Note(f"Parameters: {_format_params(other_params)}.", Weight.SETTING)] if other_params else []


def _training_notes(problem: Problem, agent_groups: Mapping[str, Sequence[Agent]]) -> list[Note]:
    """Return a note on each agent that was trained on another class, or with other parameters."""
    texts = []
    for name, group in agent_groups.items():
        agent = group[0]
        training_params = agent.training_record.params if agent.training_record else {}
        if is_supplied(training_params.get("source")):  # the sizes in its config had no effect
            training_params = {
                key: training_params[key] for key in training_params if key not in problem.generator_params
            }

        own_problem = problem_for(agent, problem)
        if type(own_problem) is not type(problem):
            texts.append(f"{name} was trained on {type(own_problem).__name__}, and observes as it did there.")

        changed_params = {
            key: value for key, value in training_params.items() if getattr(own_problem, key, None) != value
        }
        if changed_params:
            texts.append(f"The training episodes of {name} had {_format_params(changed_params)}.")
    return [Note(text, Weight.DETAIL) for text in texts]


def _format_params(params: Mapping[str, Any]) -> str:
    return one_line(", ".join(f"{name}={value}" for name, value in params.items()))
