"""An evaluation as a job: everything that another process or machine needs to build its runner."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np

from allocenv.agents.acting.agent import Agent
from allocenv.agents.config.overrides import flatten_tables
from allocenv.agents.data.training_record import TrainingRecord, drops_rules
from allocenv.agents.files.model_cards import model_cards
from allocenv.agents.files.runs import CheckpointInfo
from allocenv.agents.files.training_summary import TrainingSummary
from allocenv.agents.run_code import named_code
from allocenv.agents.solvers.suitability import suitability
from allocenv.core.problem.base import NEGATED
from allocenv.core.solving.clock import counted
from allocenv.core.solving.room import with_room_for
from allocenv.core.solving.solver import SolverOptions, stop_after
from allocenv.evaluation import kinds
from allocenv.evaluation.inputs.against import Against
from allocenv.evaluation.inputs.baselines import (
    available_baselines,
    choose_baselines,
    kind_of,
    pretrained_start,
    row_suitability,
    takes_one_pass,
    unsuited_agent,
)
from allocenv.evaluation.inputs.setting import Setting, problem_for
from allocenv.playing.collecting import ShowProgress, no_progress
from allocenv.playing.runner import Method, MethodRunner, WorkItem
from allocenv.problems.environment_ids import environment_id_of, is_other_version, recorded_id
from allocenv.problems.own_rules import rule_defaults
from allocenv.problems.registry import is_user_defined, registrations, spec_of
from allocenv.problems.score_scale import scale_methods
from allocenv.problems.variants import control_of
from allocenv.utils.code.source_files import LIBRARY, top_level
from allocenv.utils.display.spelling import enumeration
from allocenv.utils.errors import ArgumentError, one_line
from allocenv.utils.notes import Note, Weight
from allocenv.utils.processes.pickling import Parcel
from allocenv.utils.processes.pool import TaskName, TaskResult

BUILT_IN_PREFIX = "built-in "  # of a baseline whose name one of the agents has taken

# Anytime methods are also run with these fractions of the time limit, to show their quality over time.
SHORT_LIMIT_FRACTIONS = (0.01, 0.1)
N_WARM_UP_STEPS = 5


@dataclass(frozen=True)
class EvaluationJob:
    """A picklable description of an evaluation. `allocenv.evaluate` describes the fields."""

    setting: Setting
    agents: Mapping[str, Sequence[Agent]]  # row name -> one agent per training run
    against: Against
    seconds: float
    seed: int
    seeds: int
    # Those of `kinds.AGENT_SEARCHES` that were asked for, each with its samples or width; None if `seconds` limit it
    searches: Mapping[str, int | None] = field(default_factory=dict)
    users_heuristics: Collection[str] = ()  # the names of those `agents` that the user has given as baselines
    pretrained_starts: Collection[str] = ()  # the pretrained agents from which any of `agents` was fine-tuned
    name_ending: str = ""  # see `ResultData.name_ending`
    progress: bool = True

    @property
    def name(self) -> str:
        """The name of the setting, such as `vm-n_pms=20`."""
        return self.setting.problem_name + self.name_ending

    @property
    def shown_params(self) -> dict[str, str]:
        """The setting's parameters as the results store them."""
        return {key: one_line(str(value)) for key, value in self.setting.params.items()}

    @property
    def has_searches(self) -> bool:
        """Whether a method does more than play one episode on each instance."""
        return bool(self.searches) or any(np.isfinite(method.limit) for method in self.methods.values())

    @cached_property
    def identities(self) -> dict[str, object]:
        """What each method's rows depend on, as `RowStore` takes it. Methods that run a user's code have no entry."""
        problem_class = type(self.setting.problem)
        if is_user_defined(problem_class) or registrations(problem_class):
            return {}

        identities: dict[str, object] = {
            row: method.baseline_name for row, method in self.methods.items() if method.is_baseline
        }
        for name, runs in self.agents.items():
            if all(map(_runs_only_our_code, runs)):
                identities[name] = weights = [agent.fingerprint for agent in runs]
                for row, search in self.search_rows(name).items():
                    identities[row] = weights, search, self.searches[search]
        return identities

    def prepare(self, show_progress: ShowProgress = no_progress) -> MethodRunner:
        """Load and compile all methods, and build the runner. Its last round runs every method at the full limit."""
        for name, method in self.methods.items():
            show_progress(f"{name}: compiling", 0.0)
            self.warm_up(method)
        return self.runner_of(self.methods)

    def runner_of(self, methods: Mapping[str, Method]) -> MethodRunner:
        """Return the runner of these methods."""
        anytime_methods = {name: method for name, method in methods.items() if method.kind in kinds.ANYTIME}
        rounds = [_with_limit(anytime_methods, fraction * self.seconds) for fraction in SHORT_LIMIT_FRACTIONS]
        rounds.append(dict(methods))
        return MethodRunner(self.setting.problem, self.setting.instances, rounds)

    def scale_rows(self) -> tuple[str, tuple[str, ...]]:
        """Return the name of the row that scores 0, and those of the rules of which the best scores 1."""
        naive, rules = scale_methods(self.setting.problem, self.setting.with_rivals)
        naive, *rules = (BUILT_IN_PREFIX + name if name in self.agents else name for name in (naive, *rules))
        return naive, tuple(rules)

    def search_rows(self, agent_name: str) -> dict[str, str]:
        """Return an agent's searches by the names of their rows, apart from names that other agents have."""
        rows = {kinds.search_row(agent_name, search): search for search in self.searches}
        return {row: search for row, search in rows.items() if row not in self.agents}

    def searching_rows(self) -> dict[str, str]:
        """Return the agent of each row that is a search, be it the user's or a pretrained one."""
        baselines = [row for row, method in self.methods.items() if method.is_baseline]
        agent_by_row = {row: kinds.agent_of(row) for row in baselines if kinds.agent_of(row) != row}
        return agent_by_row | {
            row: name for name in self.agents for row in self.search_rows(name) if row in self.methods
        }

    def checkpoints(self, method_names: Collection[str]) -> dict[str, tuple[CheckpointInfo, ...]]:
        """Return the checkpoint of each training run, for those of these methods that come from run folders."""
        checkpoints = {}
        for name, runs in self.agents.items():
            infos = tuple(replace(run.checkpoint, start_row=self._start_row(run)) for run in runs if run.checkpoint)
            if infos:
                checkpoints[name] = infos
                checkpoints |= {row: infos for row in self.search_rows(name) if row in method_names}
        return checkpoints

    def trainings(self) -> dict[str, tuple[TrainingSummary, ...]]:
        """Return the training of each run, for those of the user's agents that allocenv has trained."""
        if not self.agents:
            return {}

        from allocenv.agents.loading.summarizing import summarize_training  # slow to import

        own_agents = {name: runs for name, runs in self.agents.items() if not runs[0].is_initial}
        summaries = {name: tuple(filter(None, map(summarize_training, runs))) for name, runs in own_agents.items()}
        return {name: by_run for name, by_run in summaries.items() if by_run}

    def _start_row(self, agent: Agent) -> str:
        """Return the row that plays the weights from which an agent was fine-tuned; empty if there is none."""
        init = agent.training_record.config.init if agent.training_record else None
        if init is None or agent.is_initial:
            return ""

        start = pretrained_start(agent)
        pretrained_rows = [row for row, method in self.methods.items() if method.pretrained == start]
        initial_rows = [row for row, method in self.methods.items() if method.kind == kinds.INITIAL]
        rows = pretrained_rows if init in model_cards() else initial_rows
        return next((row for row in rows if kinds.agent_of(row) == row), "")

    def environment_notes(self) -> list[Note]:
        """Return a note on the agents, pretrained or not, that trained on another version of their environment."""
        cards = model_cards()

        names_by_ids: dict[tuple[str, str], list[str]] = {}
        for name, method in self.methods.items():
            present = environment_id_of(method.problem or self.setting.problem)
            ids = {agent.training_record.environment for agent in self.agents.get(name, ()) if agent.training_record}
            if method.pretrained in cards:
                ids.add(recorded_id(cards[method.pretrained].get("environment"), present))

            for trained_on in sorted(ids):
                if is_other_version(trained_on, present):
                    names_by_ids.setdefault((trained_on, present), []).append(name)

        return [
            Note(f"{_were_trained(names)} on {trained_on}, and this is {present}.", Weight.SETTING)
            for (trained_on, present), names in names_by_ids.items()
        ]

    def objective_notes(self, method_names: Collection[str]) -> list[Note]:
        """Return a caution about any of these methods that were trained for another kind of objective."""
        problem = self.setting.problem
        trained_for = {name: [method.trained_for] for name, method in self.methods.items() if method.trained_for}
        for name, record in self._own_records().items():
            trained_for[name] = record.objectives

        names_by_objective: dict[str, list[str]] = {}
        for name, objectives in trained_for.items():
            if name in method_names and problem.minimises not in objectives:
                objective = ", ".join(each.removeprefix(NEGATED) for each in objectives)
                names_by_objective.setdefault(objective, []).append(name)

        return [
            Note(
                f"{_were_trained(names)} for another objective ({objective}). An agent trained here may do better.",
                Weight.CAUTION,
            )
            for objective, names in names_by_objective.items()
        ]

    def outside_training_notes(self) -> list[Note]:
        """Return a caution about the user's agents that trained in another setting."""
        training_params = {name: method.training_params for name, method in self.methods.items()}
        for name, record in self._own_records().items():
            training_params[name] = rule_defaults(record.problem_class) | record.config.params_in_training

        problem = self.setting.problem
        names_by_difference: dict[str, list[str]] = {}
        for name, params in training_params.items():
            if params is not None and (difference := spec_of(problem).report.outside_training(problem, params)):
                names_by_difference.setdefault(difference, []).append(name)

        for name, record in self._own_records().items():
            if drops_rules(record.problem_class, type(problem)):
                difference = f"under the rules of {record.config.problem}, which do not hold here"
                names_by_difference.setdefault(difference, []).append(name)

        return [
            Note(
                f"{_were_trained(names)} {difference}. An agent trained with these parameters may do better.",
                Weight.CAUTION,
            )
            for difference, names in names_by_difference.items()
        ]

    def _own_records(self) -> dict[str, TrainingRecord]:
        """Return how the first run of each of the user's agents was trained. Pretrained agents go by their cards."""
        records = {name: agent.training_record for name, (agent, *_) in self.agents.items()}
        return {name: record for name, record in records.items() if record and record.card is None}

    def suitability_notes(self) -> list[Note]:
        """Return a caution about each pretrained agent that plays where it does not suit, or a note that it is out."""
        problem = control_of(self.setting.problem)
        names = {row: method.pretrained for row, method in self.methods.items() if kinds.agent_of(row) == row}
        for row, (agent, *_) in self.agents.items():
            names[row] = agent.training_record.name if agent.training_record and agent.training_record.card else ""

        notes = [
            Note(f"{row} {objection}. An agent trained here may do better.", Weight.CAUTION)
            for row, name in names.items()
            if name and (objection := suitability(name, problem).objection)
        ]

        left_out = unsuited_agent(problem, self.against)
        if left_out is not None and not self.methods.keys() & {left_out, kinds.PRETRAINED}:
            can_play, objection = row_suitability(left_out, problem)
            remedy = f" --against main,{left_out} adds it." if can_play else ""
            notes.append(Note(f"The pretrained agent {objection}, so it is left out.{remedy}", Weight.SETTING))
        return notes

    def unequal_terms_notes(self) -> list[Note]:
        """Return a note on the methods that lack a power which others have. For heuristics alone, it is no caution."""
        problem = self.setting.problem
        names_by_power: dict[str, list[str]] = {}
        for name, method in self.methods.items():
            if method.kind != kinds.NAIVE:
                power = spec_of(problem).report.missing_power(method.problem or problem, self._own_name(name))
                names_by_power.setdefault(power, []).append(name)

        others = names_by_power.pop("", None)
        if others is None:
            return []

        notes = []
        for power, names in names_by_power.items():
            text = f"{enumeration(names)} cannot {power}, unlike {enumeration(others)}, so the terms differ."
            are_heuristics = all(self.methods[name].kind == kinds.HEURISTIC for name in names)
            notes.append(Note(text, Weight.SETTING if are_heuristics else Weight.CAUTION))
        return notes

    def _own_name(self, row: str) -> str:
        """Return the name of a row's baseline, or the `agent` of its run. A user's object has neither."""
        if self.methods[row].is_baseline:
            return row.removeprefix(BUILT_IN_PREFIX)

        record = self.agents[row][0].training_record if row in self.agents else None
        return record.config.agent if record else ""

    def warm_up(self, method: Method) -> None:
        """Run a method briefly, so that no measured time includes loading or compiling."""
        _, first_instance = self.setting.instances[0]
        problem = method.problem or self.setting.problem
        instance = spec_of(problem).report.excerpt(first_instance)
        if instance is not first_instance:
            problem = with_room_for(problem, [instance])

        for solver in method.solvers:
            options = SolverOptions(min(SHORT_LIMIT_FRACTIONS) * self.seconds, np.random.default_rng(self.seed))
            if method.limit == np.inf:  # every step of an episode runs the same code, and a whole one may take long
                options = options._replace(stop=stop_after(N_WARM_UP_STEPS))
            with counted():  # as in the runner; a wall-time limit would cut plans short
                solver(problem, instance, options)

    @cached_property
    def methods(self) -> dict[str, Method]:
        """The user's agents, followed by the baselines, so that an incompatible agent fails early."""
        methods = self.agent_methods() if self.agents else {}
        search_rows = methods.keys() - self.agents.keys()
        for search in self.searches:
            if search_rows.isdisjoint(kinds.search_row(name, search) for name in self.agents):
                agent = "a two-stage agent with a critic" if search == kinds.BEAM else "a two-stage agent"
                raise ArgumentError(
                    f"`{search}`: needs {agent} under `agents`, on a problem without a hidden future "
                    "(fully_observable = True). "
                    f"For a pretrained agent, name its row in `against`, such as two_stage_{search}."
                )

        for name, baseline in self.baselines().items():
            if name in methods:
                name = BUILT_IN_PREFIX + name
            methods[name] = baseline
        return methods

    def agent_methods(self) -> dict[str, Method]:
        """Return a deterministic method for each agent and, on request, its searches."""
        from allocenv.agents.solvers.episodes import (  # slow to import
            batch_solver,
            beam_solver,
            episode_solver,
            gains_from_batches,
            sampling_solver,
        )

        make_solver = {kinds.SAMPLED: sampling_solver, kinds.BEAM: beam_solver}

        methods = {}
        for name, runs in self.agents.items():
            problem = problem_for(runs[0], self.setting.problem)
            kind = (
                kinds.HEURISTIC
                if name in self.users_heuristics
                else kinds.INITIAL
                if runs[0].is_initial
                else kinds.YOURS
            )
            methods[name] = Method(
                [episode_solver(agent) for agent in runs], kind, problem=problem, run_names=_run_names(runs)
            )
            if all(gains_from_batches(agent, problem) for agent in runs):
                methods[name] = replace(methods[name], batch_solvers=[batch_solver(agent) for agent in runs])

            for row, search in self.search_rows(name).items():
                size = self.searches[search]
                candidates = [make_solver[search](agent, problem, size) for agent in runs]
                solvers = [solver for solver in candidates if solver is not None]
                if len(solvers) == len(runs):
                    methods[row] = Method(
                        solvers, kinds.YOURS, np.inf if size else self.seconds, problem, run_names=_run_names(runs)
                    )
        return methods

    def baselines(self) -> dict[str, Method]:
        """Return the baselines selected by `against`."""
        if self.agents and not self.against.names:
            return {}

        problem = control_of(self.setting.problem)  # a variant's reward and features must not alter a baseline
        available = available_baselines(problem, [instance for _, instance in self.setting.instances])

        name_by_row = choose_baselines(problem, available, self.against, self.setting.with_rivals)
        if self.against.has_pretrained_role:  # only a run's own start shows whether fine-tuning has helped
            starts = [name for name, spec in available.items() if spec.pretrained in self.pretrained_starts]
            starts = [name for name in starts if kinds.agent_of(name) == name]  # without their searches
            name_by_row |= {name: name for name in starts if name not in name_by_row.values()}

        baselines = {}
        for row, name in name_by_row.items():
            spec = available[name]
            method = Method.of(name, spec, problem, np.inf if takes_one_pass(problem, name, spec) else self.seconds)
            baselines[row] = replace(method, kind=kind_of(problem, name, spec))
        return baselines


class WorkerJob:
    """An evaluation as a worker gets it. It loads only the methods of its tasks, so that baselines need no torch.

    It is both the `Job` and the `Work` of a pool.

    Args:
        job: the evaluation.
        local_agents: the agents that no worker plays.
    """

    def __init__(self, job: EvaluationJob, local_agents: Collection[str]) -> None:
        self.job = replace(job, agents={})
        self.agents = Parcel({name: runs for name, runs in job.agents.items() if name not in local_agents})
        self.registrations = registrations(type(job.setting.problem))
        self._ready_methods: dict[str, Method] = {}

    def prepare(self) -> WorkerJob:
        """Give this process the rules and solvers of a user's problem."""
        for register in self.registrations:
            register()
        return self

    def __call__(self, task_name: TaskName) -> TaskResult:
        task = WorkItem.parse(task_name)
        for name in task.methods:
            if name not in self._ready_methods:
                methods = self._baselines if task.of_baselines else self._agents
                self._ready_methods[name] = methods[name.removeprefix(BUILT_IN_PREFIX) if task.of_baselines else name]
                self.job.warm_up(self._ready_methods[name])

        return self.job.runner_of(self._ready_methods)(task_name)

    @cached_property
    def _baselines(self) -> dict[str, Method]:
        return self.job.baselines()

    @cached_property
    def _agents(self) -> dict[str, Method]:
        return replace(self.job, agents=self.agents.open()).agent_methods()


def _runs_only_our_code(agent: Agent) -> bool:
    record = agent.training_record
    if record is None or is_user_defined(record.problem_class) or top_level(type(agent).__module__) != LIBRARY:
        return False

    is_edited = agent.checkpoint is not None and bool(agent.checkpoint.edited_code)
    return not is_edited and not named_code(flatten_tables(record.config.to_dict()), record.config.problem)


def _run_names(runs: Sequence[Agent]) -> list[str]:
    """Return what tells the runs of a row apart; nothing for a single one."""
    names = [
        f"seed {agent.training_record.config.seed}" if agent.training_record else f"run {number}"
        for number, agent in enumerate(runs, start=1)
    ]
    return names if len(runs) > 1 else []


def _with_limit(methods: Mapping[str, Method], seconds: float) -> dict[str, Method]:
    return {name: replace(method, limit=seconds) for name, method in methods.items()}


def _were_trained(names: Sequence[str]) -> str:
    return f"{enumeration(names)} {'was' if len(names) == 1 else 'were'} trained"
