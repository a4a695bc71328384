"""Running an evaluation: the benchmark, the checks for leakage, and the files."""

from functools import cache, partial
from pathlib import Path

from allocenv.agents.engines.options import EngineOptions
from allocenv.agents.evaluation.job import SAMPLED, EvaluationJob
from allocenv.core.results import Results as Records
from allocenv.evaluation.benchmark import Benchmark, draw_plan
from allocenv.evaluation.cache import SHARDS, ResultCache
from allocenv.evaluation.leakage import TRAINED_ON_THESE, warnings_of
from allocenv.evaluation.results import Results
from allocenv.evaluation.runner import show_rows
from allocenv.evaluation.tables import save
from allocenv.utils.console import progress_bar, report_console
from allocenv.utils.errors import one_line
from allocenv.utils.hashing import fingerprint
from allocenv.utils.provenance import provenance


def run_evaluation(
    job: EvaluationJob, engine: EngineOptions, reference: str | None, out: Path | None, animate: bool
) -> Results:
    """Run the job and return its results. With `out`, write them there, and resume what an earlier call left."""
    console = report_console(force_jupyter=False)
    shards = None
    if out is not None and (key := job.key) is not None:
        shards = ResultCache(out / SHARDS, key, partial(console.print, soft_wrap=True))

    with progress_bar(console) as show:
        prepare = cache(partial(job.prepare, show))
        with engine.pool(job, prepare) as pool:  # a cluster prepares in parallel
            benchmark = prepare()
            methods = benchmark.rounds[-1]
            if reference is not None and reference not in methods:
                raise ValueError(f"--reference: expected one of {', '.join(methods)}, got {reference!r}.")

            show("checking for leakage", 0.0)
            warnings = _leakage(job, benchmark)

            n_solves = sum(len(method.runs) for round_ in benchmark.rounds for method in round_.values())
            listener = show_rows(show, len(benchmark.instances) * job.seeds * n_solves)
            rows = benchmark.run(pool, job.seed, job.seeds, listener, shards)

    setting = job.setting
    results = Results(
        problem=setting.problem_name,
        instances=setting.set_name,
        objective=f"{setting.problem.minimises}, lower is better",
        rows=rows,
        kinds={name: method.kind for name, method in methods.items()},
        warnings=warnings,
        fingerprints={label: fingerprint(instance) for label, instance in setting.instances},
        params={key: one_line(str(value)) for key, value in setting.params.items()},
        provenance={**provenance(), "seed": job.seed},
        details={"notes": setting.notes, "reference": reference},
    )

    if out is not None:
        save(results, partial(_draw_best, benchmark=benchmark, animate=animate), out)
    if shards is not None:
        shards.remove()
    return results


def _leakage(job: EvaluationJob, benchmark: Benchmark) -> dict[str, str]:
    """Return method -> why its results do not count."""
    instances = [instance for _, instance in benchmark.instances]
    warnings: dict[str, str] = {}
    for name, method in benchmark.rounds[-1].items():
        for solve in method.runs:
            warnings |= warnings_of(benchmark.problem, instances, {name: solve}, job.seed)

    for name, seeds in job.agents.items():
        if any(agent.was_trained_on(benchmark.problem, instances) for agent in seeds):
            warnings |= {row: TRAINED_ON_THESE for row in (name, name + SAMPLED) if row in benchmark.rounds[-1]}
    return warnings


def _draw_best(results: Records, benchmark: Benchmark, animate: bool) -> dict[str, tuple[str, bytes]]:
    """Draw the first instance under the best plan; return file name -> caption and content."""
    label, instance = benchmark.instances[0]
    legal = [row for row in results.rows if row.instance == label and row.legal]
    plans = [row for row in legal if row.decisions or row.objective >= row.start]  # the others only report a bound
    if not plans:
        return {}

    best = min(plans, key=lambda row: row.objective)
    at_each_limit = [round_[best.method] for round_ in benchmark.rounds if best.method in round_]
    method = next(method for method in at_each_limit if method.limit == best.limit)

    pictures = draw_plan(benchmark.problem, instance, method.runs[best.run], animate)
    return {name: (f"The instance {label} under the best plan found.", content) for name, content in pictures.items()}
