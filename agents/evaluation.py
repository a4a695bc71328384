"""`allocenv evaluate` and `allocenv plan` on the instance sets of any problem.

An evaluation consists of instances, contenders, their benchmark, leakage checks, a table and files.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from allocenv.agents.config import param_texts, read_problem
from allocenv.agents.engines import Choice
from allocenv.agents.solvers import (
    GREEDY,
    RunFiles,
    are_related,
    config_of,
    learnt_solvers,
    needed_params,
    shipped_solvers,
)
from allocenv.core import ORACLE, Instance, Problem, bare_name, full_name
from allocenv.core.clock import counted
from allocenv.core.console import progress_bar, report_console
from allocenv.core.files import choose, code_fingerprint, fingerprint, provenance, write_atomically
from allocenv.core.results import Results, Row
from allocenv.core.rollout import PolicySolver, Solution, Solver, SolverOptions, SolverSpec
from allocenv.evaluation import SHARDS, ResultCache, Show, show_rows
from allocenv.evaluation.benchmark import Benchmark, Contender, draw_plan, within
from allocenv.evaluation.leakage import TRAINED_ON_THESE, HasOverlap, is_visible, trained_on, warnings_of
from allocenv.evaluation.output import expect_targets, marks_of, report
from allocenv.heuristics import HEURISTICS, solvers_of
from allocenv.planner import as_solver, plan
from allocenv.problems import PROBLEMS, sets_of

TEST = "test"  # instances drawn as in training, none of which a training has drawn or chosen a checkpoint by
SHORTER = (0.01, 0.1)  # shares of the time limit at which time-dependent solvers also run, to show quality over time
_USES_TIME = ("search", "exact", "planner")
_KINDS = {"quick": "rule", "anytime": "search", "exact": "exact", "none": "rule"}


@dataclass(frozen=True)
class EvaluateOptions:
    """Options of `allocenv evaluate` on instance sets."""

    instances: str | None = None  # None: the set that the agents were trained for, else `default`
    against: str = "all"
    agents: tuple[str, ...] = ()
    seconds: float = 1.0
    limit: int | None = None
    params: tuple[str, ...] = ()
    seed: int = 0
    seeds: int = 1
    reference: str | None = None
    choice: Choice = field(default_factory=Choice)


@dataclass(frozen=True)
class EvaluationJob:
    """Picklable description of an evaluation's benchmark, for processes without access to its files."""

    problem: str
    options: EvaluateOptions
    chosen: tuple[tuple[str, Instance], ...]
    runs: tuple[RunFiles, ...]

    @classmethod
    def of(cls, problem: str, options: EvaluateOptions, chosen: Sequence[tuple[str, Instance]]) -> "EvaluationJob":
        """Create a job that includes the files of the runs. Raises ValueError."""
        return cls(problem, options, tuple(chosen), tuple(RunFiles.of(run) for run in options.agents))

    @property
    def key(self) -> str:
        """Hash of everything that determines the rows: settings, instances, weights, sources and versions."""
        told = self.options
        settings = (told.instances, told.against, told.seconds, sorted(told.params), told.seed, told.seeds)
        weights = [(run.name, run.files) for run in self.runs]
        instances = [(label, fingerprint(instance)) for label, instance in self.chosen]
        return fingerprint((self.problem, settings, instances, weights, code_fingerprint()))

    def prepare(self) -> Benchmark:
        """Load and compile the benchmark."""
        with TemporaryDirectory() as folder:
            agents = tuple(str(run.unpack(Path(folder, str(i)))) for i, run in enumerate(self.runs))
            return _ready(self.problem, replace(self.options, agents=agents), self.chosen)


def run_evaluation(
    problem_name: str, options: EvaluateOptions, out: Path | None, readme: Path | None, animate: bool = False
) -> Results:
    """Compare contenders on a named instance set, print the table, and write the requested files."""
    if not 0 < options.seconds < 1e6:
        raise ValueError(f"--seconds: expected a positive number, got {options.seconds}.")
    expect_targets(out, readme, marks_of(problem_name))
    console, kept = report_console(), None
    options, chosen, told = _chosen(problem_name, options)
    if told:
        console.print(told, soft_wrap=True)
    with progress_bar(console) as show:
        show("compiling", 0.0)
        job = EvaluationJob.of(problem_name, options, chosen)
        if out is not None:
            kept = ResultCache(out / SHARDS, job.key, partial(console.print, soft_wrap=True))
        benchmark, rows, warnings = _measure(job, kept, show)
    instances = [instance for _, instance in chosen]
    leaked = _trained_on_these(benchmark.problem, instances, options.agents)
    warnings |= {name: TRAINED_ON_THESE for name in benchmark.rounds[-1] if {name, name.removesuffix(GREEDY)} & leaked}
    results = Results(
        problem=problem_name,
        instances=full_name(str(options.instances), _version_of(benchmark.problem)),
        objective=f"{benchmark.problem.minimises}, lower is better",
        rows=rows,
        kinds={name: each.kind for name, each in benchmark.rounds[-1].items()},
        warnings=warnings,
        fingerprints={label: fingerprint(instance) for label, instance in chosen},
        params=dict(text.split("=", 1) for text in options.params),
        provenance={**provenance(), "seed": options.seed},
    )
    report(results, lambda results: _draw_best(results, benchmark, animate), out, readme, options.reference)
    if kept is not None:
        kept.remove()
    return results


def _chosen(problem_name: str, options: EvaluateOptions) -> tuple[EvaluateOptions, list[tuple[str, Instance]], str]:
    """Return the options with all defaults resolved, the instances, and a message about the choice.

    Without a named instance set, runs are evaluated on what they were trained for: the parameters of their problem and,
    unless these share data with the training, fresh instances from the same generator. `--set` changes parameters.
    """
    configs = [config_of(run, PROBLEMS.find(problem_name)) for run in options.agents]
    if options.instances is None and configs and are_related(PROBLEMS[configs[0].problem], PROBLEMS[problem_name]):
        names = ", ".join(config.label(Path(run)) for config, run in zip(configs, options.agents, strict=True))
        if all(config.params == configs[0].params for config in configs):
            params = tuple(dict.fromkeys((*param_texts(configs[0].params), *options.params)))
            problem = read_problem(problem_name, params)
            told = f"Judged on what {names} was trained for: {', '.join(params) or 'the defaults'}."
            drawn = type(problem).instance_set is Problem.instance_set  # its set `default` is such instances
            name = "default" if drawn or isinstance(problem, HasOverlap) else TEST
            chosen = islice(instances_of(problem, name), options.limit)
            return replace(options, instances=name, params=params), list(chosen), told
        told = f"Judged on the set `default`: {names} were trained for different problems."
    else:
        told = ""
    problem = read_problem(problem_name, options.params)
    name = options.instances or "default"
    if options.instances is None and options.params and not told and _ignores(problem_name, problem):
        name, told = TEST, f"Judged on instances drawn with {', '.join(options.params)}."
    return replace(options, instances=name), list(islice(instances_of(problem, name), options.limit)), told


def _ignores(problem_name: str, problem: Problem) -> bool:
    """Return whether the problem's parameters change the instances that it draws, but not those of its default set."""
    if isinstance(problem, HasOverlap):
        return False
    both = problem, read_problem(problem_name, ())
    fixed = {fingerprint(next(iter(each.instance_set("default")))[1]) for each in both}
    return len(fixed) == 1 and len({fingerprint(each.draw(np.random.default_rng(0))) for each in both}) == 2


def instances_of(problem: Problem, name: str) -> Iterator[tuple[str, Instance]]:
    """Yield the instances of a set: one of the problem's own or `test`, for which any problem draws fresh ones.

    Problems whose instances are cut from shared data have only their own. Raises ValueError for an unknown name.
    """
    if bare_name(name, _version_of(problem)) != TEST or isinstance(problem, HasOverlap):
        return problem.instance_set(name)
    fresh = Problem.instance_set(problem, "default")
    return ((f"{TEST}-{i}", instance) for i, (_, instance) in enumerate(fresh))


def _version_of(problem: Problem) -> int:
    """Return the version of the problem's instance sets."""
    return int(getattr(sets_of(type(problem)), "VERSION", 1))


def _ready(
    problem_name: str,
    options: EvaluateOptions,
    chosen: Sequence[tuple[str, Instance]],
    show: Show = lambda text, share: None,
) -> Benchmark:
    """Load and compile the benchmark.

    Every contender runs at the full time limit; time-dependent solvers first run at the shares of it in `SHORTER`.
    """
    problem = read_problem(problem_name, options.params).for_instances([instance for _, instance in chosen])
    solvers = _solvers(problem_name, problem, options)
    for name, (solver, _) in solvers.items():  # loads and compiles, so that no measured time includes it
        show(f"{name}: compiling", 0.0)
        a_little = SolverOptions(SHORTER[0] * options.seconds, np.random.default_rng(options.seed))
        with counted():  # as it will run: a wall-time limit would cut plans short
            solver(problem, chosen[0][1], a_little)
    rounds = [
        {
            name: Contender(within(solver, share * options.seconds), kind, share * options.seconds)
            for name, (solver, kind) in solvers.items()
            if share == 1.0 or kind in _USES_TIME
        }
        for share in (*SHORTER, 1.0)
    ]
    return Benchmark(problem, chosen, rounds)


def _measure(job: EvaluationJob, kept: ResultCache | None, show: Show) -> tuple[Benchmark, list[Row], dict[str, str]]:
    """Return the benchmark, all its rows, and warnings about contenders that know the future."""
    options = job.options

    @cache
    def ready() -> Benchmark:
        return _ready(job.problem, options, job.chosen, show)

    with options.choice.pool(job, ready) as pool:  # a cluster prepares in parallel
        benchmark = ready()
        total = len(job.chosen) * options.seeds * sum(map(len, benchmark.rounds))
        show("looking for contenders that know the future", 0.0)
        whole = {name: each.solve for name, each in benchmark.rounds[-1].items()}
        warnings = warnings_of(benchmark.problem, [instance for _, instance in job.chosen], whole, options.seed)
        return benchmark, benchmark.run(pool, options.seed, options.seeds, show_rows(show, total), kept), warnings


def _draw_best(results: Results, benchmark: Benchmark, animate: bool) -> dict[str, tuple[str, bytes]]:
    """Draw the first instance under the best plan found; return file name -> caption and content."""
    best = min(
        (
            row
            for row in results.rows
            if row.instance == results.labels[0] and row.legal and (row.decisions or row.objective >= row.start)
        ),  # excludes rows that only report a bound
        key=lambda row: row.objective,
        default=None,
    )
    if best is None:
        return {}
    label, instance = benchmark.instances[0]
    contenders = [each[best.contender] for each in benchmark.rounds if best.contender in each]
    (chosen,) = (each.solve for each in contenders if each.limit == best.limit)
    caption = f"The instance {label} under the best plan found."
    pictures = draw_plan(benchmark.problem, instance, chosen, animate)
    return {name: (caption, content) for name, content in pictures.items()}


def _trained_on_these(problem: Problem, instances: Sequence[Instance], agents: Sequence[str]) -> set[str]:
    """Return the runs that were trained on the instances they are now evaluated on."""
    found = set()
    for run in map(Path, agents):
        config = config_of(run, type(problem))
        if trained_on(problem, config.make_problem(), instances, config.seed):
            found.add(config.label(run))
    return found


def _solvers(problem_name: str, problem: Problem, options: EvaluateOptions) -> dict[str, tuple[Solver, str]]:
    """Return name -> solver and kind: the problem's own, the planner, shipped and trained agents."""
    shipped = shipped_solvers(problem)
    # With hidden information, the planner has hindsight: it keeps the best of what it tried.
    planner = "planner" if is_visible(problem) else f"{ORACLE}planner"
    entries = {
        "random": SolverSpec(PolicySolver(lambda problem, rng: HEURISTICS["random"](rng)), "none"),
        **solvers_of(problem),
        planner: SolverSpec(as_solver(solvers_of(problem)), "none"),
        **shipped,
    }
    for name in options.against.split(","):
        if name not in entries and (needed := needed_params(name, problem)):
            raise ValueError(f"--against {name}: its weights need --set {' --set '.join(param_texts(needed))}.")
    agents_only = options.agents and not options.against.strip(", ")
    found = {}
    for name in () if agents_only else choose(options.against, entries, "--against"):
        kind = (
            "agent"
            if name in shipped or entries[name].learnt
            else "planner"
            if name == planner
            else _KINDS[entries[name].role]
        )
        found[name] = entries[name].solver, "oracle" if name.startswith(ORACLE) else kind
    for agent in options.agents:
        found |= {name: (solver, "agent") for name, solver in learnt_solvers(agent, problem_name, problem).items()}
    return found


def run_plan(
    problem_name: str,
    params: Sequence[str],
    instances: str,
    number: int,
    seconds: float,
    seed: int,
    out: Path,
    agent: str | None = None,
) -> None:
    """Plan an instance, write the actions and a picture of the result, and print a summary.

    `agent`: run folder whose policy joins the solvers; the problem then has the parameters that it was trained for.

    Raises:
        ValueError: an unknown problem, parameter, instance set or run, a number beyond the last instance, or no plan.
    """
    if agent is not None:
        params = (*param_texts(config_of(agent, PROBLEMS.find(problem_name)).params), *params)
    problem = read_problem(problem_name, params)
    chosen = next(islice(instances_of(problem, instances), number, None), None)
    if chosen is None:
        raise ValueError(f"--number: expected an instance of {instances!r}, got {number}; it has fewer.")
    label, instance = chosen
    problem = problem.for_instances([instance])
    console, solvers = report_console(), solvers_of(problem)
    if agent is not None:
        (name, learnt), *_ = learnt_solvers(agent, problem_name, problem).items()
        spec = SolverSpec(learnt, "anytime", learnt=True)
        if isinstance(learnt, PolicySolver):  # one episode, whose first step loads much: outside the time limit
            made = learnt(problem, instance, SolverOptions(np.inf, np.random.default_rng(seed)))
            spec = SolverSpec(lambda *_: made, "quick", learnt=True)
        solvers = {name: spec, **solvers}
    with console.status(f"planning {label}"):
        found = plan(problem, instance, seconds, seed, solvers=solvers)
    best = found.solution
    if found.cut_off:
        raise ValueError(
            f"No solver finished the episode: it is cut off after {problem.max_steps} actions. Expected a `max_steps` "
            "that suffices, and an `is_over` that becomes true once everything is done."
        )
    if not np.isfinite(best.objective):
        raise ValueError("No solver reached the end of the episode. Unless a line above says why, try a longer --time.")
    document = {
        "problem": problem_name,
        "instance": label,
        "objective_before": found.start,
        "objective": best.objective,
        "bound": found.bound if np.isfinite(found.bound) else None,
        "found_by": best.found_by,
        "actions": best.actions.tolist(),  # [n, 2]  (slot, placement)
    }
    write_atomically(out / "plan.json", json.dumps(document) + "\n")

    def planned(*_: object) -> Solution:
        return best

    pictures = draw_plan(problem, instance, planned)
    for name, content in pictures.items():
        write_atomically(out / name, content)
    proof = ", proven optimal" if found.proven else ""
    console.print(
        f"{label}: {problem.minimises} {found.start:.4f} -> {best.objective:.4f}{proof}, "
        f"{len(best.actions)} actions by {best.found_by}.",
        soft_wrap=True,
    )
    console.print(f"Written: {', '.join(map(str, [out / name for name in ('plan.json', *pictures)]))}", soft_wrap=True)
