"""Reading the configs of a call of `train`. A misspelt setting is refused here, before torch is imported."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from allocenv.agents.config import RunConfig
from allocenv.agents.config.commands import DEFAULT_OUT
from allocenv.agents.config.layers import ConfigLayers
from allocenv.agents.config.resolving import split_agent
from allocenv.agents.config.several import configs_named
from allocenv.agents.engines.fine_tuning import Adapted, PlannersParams, adapt
from allocenv.agents.files.runs import CONFIG_FILE, is_run
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.training import run_dir
from allocenv.problems.registry import built_in_names
from allocenv.utils.errors import ArgumentError, UserError

if TYPE_CHECKING:
    from stable_baselines3.common.type_aliases import MaybeCallback


@dataclass(frozen=True, kw_only=True)
class TrainOptions:
    """The options that hold for all trainings of a call. `allocenv.train` describes them."""

    overrides: Mapping[str, Any] = field(default_factory=dict)
    steps: int | None = None
    stop_at_step: int | None = None
    seed: int | None = None
    seeds: int | None = None
    input: str | None = None
    planners_params: PlannersParams = lambda name, problem, given: {}
    widen: int = 1
    out: Path = DEFAULT_OUT
    resume: bool = True
    progress: bool = True
    callback: "MaybeCallback" = None
    named_runs: Mapping[Path, Path] = field(default_factory=dict)  # the folder of each RUN, by its usual place

    def folder(self, config: RunConfig) -> Path:
        """Return the folder of a config's run."""
        return self.named_runs.get(config.folder(""), config.folder(self.out))

    def resumes(self, config: RunConfig) -> bool:
        """Return whether the config's run goes on from a checkpoint."""
        return self.resume and run_dir.has_checkpoints(self.folder(config))


class TrainRequest(NamedTuple):
    """The configs of a call, one for each problem and agent."""

    sources: list[Any]  # each as `RunConfig.load` takes it
    adapted_configs: list[Adapted]
    options: TrainOptions


def read_request(configs: Any, options: TrainOptions) -> TrainRequest:
    """Read one config or a list of them. Raises UserError if one does not exist, or has an invalid entry."""
    with preserve_rng_state():
        configs, options = _with_named_runs(configs, options)
        sources = _sources(configs, options)

        adapted_configs = []
        for source in sources:
            with naming(source, sources):
                adapted = adapt(ConfigLayers.read(source, options.overrides), options.input, options.planners_params)
                adapted_configs.append(adapted)
    return TrainRequest(sources, adapted_configs, options)


def _with_named_runs(configs: Any, options: TrainOptions) -> tuple[list[Any], TrainOptions]:
    """Return the configs as a list, in which a run's own file stands for its folder. It continues where it lies."""
    given = list(configs) if isinstance(configs, list | tuple) else [configs]
    if not given or not all(isinstance(config, str | os.PathLike | Mapping) for config in given):
        raise UserError(f"config: expected a name such as 'vm' or 'module:Class', or a list of them; got {configs!r}.")

    named_runs = {}
    for index, config in enumerate(given):
        if isinstance(config, Mapping) or split_agent(os.fspath(config))[0] in built_in_names():
            continue
        run = Path(config).expanduser()
        if run.name == CONFIG_FILE and is_run(run.parent):
            run_dir.validate_code_exists(run.parent)
        elif is_run(run):
            run_dir.validate_code_exists(run)
            stored = RunConfig.of_run(run)
            named_runs[stored.folder("")] = run
            given[index] = run / CONFIG_FILE

            is_renamed = "name" in options.overrides or options.seed is not None or options.seeds is not None
            if not is_renamed and options.out != DEFAULT_OUT and stored.folder(options.out).resolve() != run.resolve():
                raise ArgumentError(f"`out`: {run} continues in its own folder. To train it elsewhere, copy it there.")
    return given, replace(options, named_runs=named_runs)


def _sources(given: Sequence[Any], options: TrainOptions) -> list[Any]:
    """Return a config for each problem and agent, as `RunConfig.load` takes it."""
    needs_ppo = options.callback is not None or options.widen > 1
    settings = {**options.overrides, **({} if options.input is None else {"params.source": options.input})}
    return [source for config in given for source in configs_named(config, settings, needs_ppo)]


@contextmanager
def naming(source: Any, sources: Sequence[Any]) -> Iterator[None]:
    """Let a refusal say which of several configs it is about."""
    try:
        yield
    except UserError as error:
        name = f"config {sources.index(source) + 1}" if isinstance(source, Mapping) else os.fspath(source)
        if len(sources) > 1 and not str(error).startswith(name):
            error.args = (f"{name}: {error}",)
        raise
