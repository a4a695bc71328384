"""Config of a training run: a TOML file, read into frozen dataclasses and checked key by key.

    problem = "vm"
    agent = "ppo"   # or an SB3 algorithm as module:Class
    init = "..."    # optional: weights to fine-tune, as for `allocenv.load`
    [params]        # fields of the problem
    [train]         # fields of TrainConfig
    [agent_params]  # fields of the agent's own Params
    [search]        # ranges that `allocenv tune` searches; ignored in training
    "train.learning_rate" = { low = 1e-5, high = 1e-3, log = true }
    "agent_params.batch_size" = { choices = [64, 128, 256] }

A file states only what differs from the defaults; `RunConfig.to_toml` writes out everything.
"""

import dataclasses
import json
import os
import re
import sys
import types
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime, time
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Union, get_args, get_origin, get_type_hints

import numpy as np

from allocenv.agents.registry import AGENTS, FORMER_AGENTS, agent_class
from allocenv.core import Problem
from allocenv.problems.registry import PROBLEMS, REGISTRY
from allocenv.utils.errors import InputError
from allocenv.utils.imports import import_path, is_import_path
from allocenv.utils.io import read_text
from allocenv.utils.spelling import did_you_mean

DEFAULT_AGENT = "maskable_ppo"  # trains on every problem without further settings
MAX_SEED = 499_999  # evaluation instances use seeds from 500,000 (`instance_sets`, `INSTANCE_SEEDS`)
MAX_COUNT = 2**53  # of steps; larger values are typos
MAX_ENVS, MAX_THREADS = 2**16, 2**10
_FOLDER_NAME = re.compile(r"[A-Za-z0-9_][\w.-]{0,199}")
_DEVICE = re.compile(r"auto|cpu|mps|cuda(:[0-9]{1,3})?")


class ConfigError(InputError):
    """Invalid config entry: names the file, the key, the value found and what was expected."""


Number = int | float
Scalar = bool | int | float | str
_KINDS: dict[str, tuple[tuple[type, ...], str]] = {
    "low": ((int, float), "a number"),
    "high": ((int, float), "a number"),
    "step": ((int, float), "a number"),
    "log": ((bool,), "true or false"),
    "choices": ((list, tuple), "a list"),
}


@dataclass(frozen=True)
class SearchRange:
    """Search range: numbers from `low` to `high`, in steps or on a logarithmic scale, or `choices`.

    Numbers are integers if `low`, `high` and `step` are.
    """

    low: Number | None = None
    high: Number | None = None
    step: Number | None = None
    log: bool = False
    choices: tuple[Scalar, ...] = ()

    def __post_init__(self) -> None:
        if self.choices:
            if (self.low, self.high, self.step, self.log) != (None, None, None, False):
                raise ValueError("either choices, or low and high")
            if len(set(map(repr, self.choices))) < len(self.choices):
                raise ValueError("choices that differ")
            return
        if self.low is None or self.high is None:
            raise ValueError("low and high, or choices")
        if not -float("inf") < self.low < self.high < float("inf"):
            raise ValueError("finite numbers low < high")
        if self.step is not None and not 0 < self.step <= self.high - self.low:
            raise ValueError("a step above 0, up to high - low")
        if self.log and (self.low <= 0 or self.step is not None):
            raise ValueError("low above 0 and no step where log = true")

    @property
    def whole(self) -> bool:
        """Return whether the range holds only integers."""
        return not self.choices and all(isinstance(x, int) for x in (self.low, self.high, self.step or 1))

    @property
    def ends(self) -> tuple[Scalar, ...]:
        """Values that must be valid for the range to be valid."""
        if self.choices or self.low is None or self.high is None:
            return self.choices
        return (self.low, self.high)

    def suggest(self, trial: Any, key: str) -> Any:
        """Return the value that an Optuna trial suggests for the key."""
        if self.choices:
            return trial.suggest_categorical(key, self.choices)
        if self.whole:
            return trial.suggest_int(key, self.low, self.high, step=self.step or 1, log=self.log)
        return trial.suggest_float(key, self.low, self.high, step=self.step, log=self.log)


def read_range(value: Any) -> SearchRange:
    """Read a range from its config entry. Raises ValueError, which says what was expected."""
    if not isinstance(value, Mapping):
        raise ValueError("a table with low and high, or choices")
    for name, entry in value.items():
        if name not in _KINDS:
            raise ValueError(f"the keys {', '.join(_KINDS)}, not {name!r}")
        kinds, expected = _KINDS[name]
        if not isinstance(entry, kinds) or (isinstance(entry, bool) and name != "log"):
            raise ValueError(f"{name} to be {expected}")
    choices = tuple(value.get("choices", ()))
    if "choices" in value and (not choices or not all(isinstance(x, Scalar) for x in choices)):
        raise ValueError("choices to be a list of numbers, texts or truth values")
    entries: dict[str, Any] = {**value, "choices": choices}
    return SearchRange(**entries)


@dataclass(frozen=True)
class TrainConfig:
    """Training length and resources. Step counts are environment steps over all instances."""

    total_steps: int = 1_000_000
    n_envs: int = 16
    learning_rate: float = 3e-4
    learning_rate_decay: bool = False  # linearly to zero at total_steps
    checkpoint_every: int = 50_000
    keep_checkpoints: int = 3
    eval_every: int = 50_000
    n_eval_episodes: int = 16  # validation instances, by which the best checkpoint is chosen
    figures: bool = True  # log a picture of a solved instance at every evaluation
    device: str = "cpu"
    num_threads: int = 1  # PyTorch threads; two on shared cores make SB3's PPO 20 to 40 times slower
    env_threads: int = 1

    def __post_init__(self) -> None:
        for name in ("total_steps", "checkpoint_every", "keep_checkpoints", "eval_every"):
            in_range(self, name, 1, MAX_COUNT)
        in_range(self, "n_envs", 1, MAX_ENVS)
        in_range(self, "n_eval_episodes", 1, MAX_ENVS)
        in_range(self, "num_threads", 1, MAX_THREADS)
        in_range(self, "env_threads", 1, MAX_THREADS)
        in_range(self, "learning_rate", 1e-30, 1e3)
        if not _DEVICE.fullmatch(self.device):
            raise ValueError(f"Expected a device such as cpu, cuda, cuda:0 or auto, got {self.device!r}.")


@dataclass(frozen=True)
class RunConfig:
    """Complete config of a training run: the same config on the same versions gives the same weights."""

    problem: str
    agent: str
    name: str = "default"
    seed: int = 0
    params: Mapping[str, Any] = field(default_factory=dict)
    train: TrainConfig = field(default_factory=TrainConfig)
    agent_params: Any = None  # the agent's Params
    search: Mapping[str, SearchRange] = field(default_factory=dict, compare=False)  # dotted key -> range; not written
    init: str | None = None  # the weights that training starts from

    def __post_init__(self) -> None:
        if self.agent_params is None:
            object.__setattr__(self, "agent_params", agent_class(self.agent).Params())

    def __reduce__(self) -> tuple[Any, ...]:
        # Through plain values, since the Params of a `module:Class` algorithm are created at run time.
        return self.from_dict, (self.to_dict(),), {"search": self.search}

    @classmethod
    def load(
        cls,
        config: str | os.PathLike[str] | Mapping[str, Any],
        overrides: Mapping[str, Any] | Iterable[str] = (),
        seed: int | None = None,
    ) -> "RunConfig":
        """Read a config. A run without a name is named after the file and the seed.

        Args:
            config: a TOML file; a built-in config such as `vm/two_stage`; a problem, for its recommended config; or
                the tables as a dictionary.
            overrides: dotted key -> value, or texts `key=value`.
            seed: replaces the config's, and becomes part of the name.

        Raises:
            InputError: there is no such config, or an entry is invalid.
        """
        values, source, stem = _read_values(config)
        if not isinstance(overrides, Mapping):
            overrides = parse_assignments(overrides)
        for key, value in overrides.items():
            _assign(values, key, _plain_value(value))

        if seed is not None:
            values["seed"] = seed
            if "name" in values:
                values["name"] = f"{without_seed(str(values['name']))}-seed{seed}"
        values.setdefault("name", f"{stem}-seed{values.get('seed', 0)}")
        return cls.from_dict(values, source)

    @classmethod
    def from_dict(cls, values: Mapping[str, Any], source: str = "config") -> "RunConfig":
        """Build a config from a nested dictionary. Raises ConfigError, which names `source`."""
        _known_keys(values, [f.name for f in dataclasses.fields(cls)], source, "")
        problem = str(values.get("problem"))
        if problem not in PROBLEMS:
            expected = f"one of {', '.join(PROBLEMS)} or module:Class"
            raise ConfigError(source, "problem", values.get("problem"), expected + did_you_mean(problem, PROBLEMS))
        try:
            problem_class = PROBLEMS.find(problem)
        except ValueError as error:
            raise ConfigError(source, "problem", problem, f"module:Class that can be imported ({error})") from None
        agent = _read_agent(values.get("agent"), source)
        checked = {
            "problem": problem,
            "agent": agent,
            "params": _read_params(problem_class, _table(values, "params", source), source),
            "train": _read(TrainConfig, _table(values, "train", source), source, "train"),
            "agent_params": _read(
                agent_class(agent).Params, _table(values, "agent_params", source), source, "agent_params"
            ),
        }
        checked["search"] = _read_search(values, checked["agent_params"], source)
        for key, kind in (("name", str), ("seed", int), ("init", str)):
            if key in values:
                checked[key] = _convert(values[key], kind, source, key)
        if checked["params"].get("teacher_score") and "teacher_score" not in checked.get("name", ""):
            # Tables and curves show the name, and must not pass this run off as one that learned unaided.
            checked["name"] = f"teacher_score-{checked.get('name', cls.name)}"
        if not _FOLDER_NAME.fullmatch(checked.get("name", "default")):
            raise ConfigError(source, "name", checked["name"], "letters, digits, `.`, `_`, `-`: it names a folder")
        if not 0 <= checked.get("seed", 0) <= MAX_SEED:
            raise ConfigError(source, "seed", checked["seed"], f"an integer from 0 to {MAX_SEED}")
        return cls(**checked)

    def make_problem(self) -> Problem:
        """Return the problem with the config's parameters."""
        return build_problem(self.problem, self.params, self.name)

    def for_acting(self) -> "RunConfig":
        """Return a config for inference: the same agent with minimal buffers. The run's weights fit it."""
        is_off_policy = hasattr(self.agent_params, "buffer_size")  # its `n_steps` is the horizon of returns
        least = {"buffer_size": 2} if is_off_policy else {"n_steps": 2, "batch_size": 2}
        known = {name: value for name, value in least.items() if hasattr(self.agent_params, name)}
        return dataclasses.replace(
            self,
            train=dataclasses.replace(self.train, n_envs=1, env_threads=1, device="cpu"),
            agent_params=dataclasses.replace(self.agent_params, **known),
        )

    @property
    def agent_name(self) -> str:
        """The agent's name for folders and tables: of `module:Class`, the class."""
        return self.agent.rpartition(":")[2]

    @property
    def recipe(self) -> str:
        """A text that is equal for runs which differ only in name and seed."""
        values = self.to_dict() | {"name": "", "seed": 0, "init": without_seed(self.init or "")}
        return json.dumps(values, sort_keys=True, default=str)

    def label(self, run: Path) -> str:
        """Return the name of the run in this folder for comparisons."""
        return f"{self.agent_name}:{run.resolve().name}"

    def folder(self, root: str | Path = "runs") -> Path:
        """Return the run folder: root/problem/agent/name."""
        return Path(root) / self.problem.replace(":", ".") / self.agent_name / self.name

    def to_dict(self) -> dict[str, Any]:
        """Return all entries except the search, defaults included, as nested plain values."""
        return {
            "problem": self.problem,
            "agent": self.agent,
            "name": self.name,
            "seed": self.seed,
            **({} if self.init is None else {"init": self.init}),
            "params": dict(self.params),
            "train": dataclasses.asdict(self.train),
            "agent_params": dataclasses.asdict(self.agent_params),
        }

    def to_toml(self) -> str:
        """Return all entries except the search, defaults included, as TOML that `load` reads back unchanged."""
        return "\n".join(_toml_table(self.to_dict())) + "\n"


def without_seed(name: str) -> str:
    """Return the name of a run without its `-seedN`."""
    return re.sub(r"-seed[0-9]+", "", name)


def _read_values(config: str | os.PathLike[str] | Mapping[str, Any]) -> tuple[dict[str, Any], str, str]:
    """Return the tables of a config, its source for messages, and its short name."""
    if isinstance(config, Mapping):
        return _plain_value(config), "config", "run"

    name = os.fspath(config)
    if name in PROBLEMS and not Path(name).is_file():
        if name not in REGISTRY or not REGISTRY[name].config:
            return {"problem": name, "agent": DEFAULT_AGENT}, name, DEFAULT_AGENT
        name = REGISTRY[name].config

    path = find_config(name)
    return read_toml(path), str(path), path.stem


def _plain_value(value: Any) -> Any:
    """Return a copy of a value from Python as a file would state it: a class as `module:Class`, a path as text."""
    if isinstance(value, Mapping):
        return {key: _plain_value(entry) for key, entry in value.items()}
    if isinstance(value, type):
        return import_path(value)
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    return value.item() if isinstance(value, np.generic) else value


def read_toml(path: Path) -> dict[str, Any]:
    """Return the tables of a TOML file. Raises ConfigError."""
    try:
        return tomllib.loads(read_text(path))
    except RecursionError:
        raise ConfigError(str(path), "the file", "lists within lists", "less deep nesting") from None
    except ValueError as problem:
        raise ConfigError(str(path), "the file", str(problem), "TOML") from None


def format_assignments(params: Mapping[str, Any]) -> tuple[str, ...]:
    """Return a problem's parameters in the format that `parse_assignments` takes."""
    return tuple(f"{key}={_toml_value(value)}" for key, value in params.items())


def build_problem(name: str, params: Mapping[str, Any], source: str) -> Problem:
    """Return the problem with these parameters. Raises ConfigError, which names `source`."""
    checked = _read_params(PROBLEMS.find(name), {key: _plain_value(value) for key, value in params.items()}, source)
    try:
        return PROBLEMS[name](**checked)
    except (TypeError, ValueError) as error:
        raise ConfigError(source, "params", dict(params), f"parameters of {name} ({error})") from error


def parse_assignments(texts: Iterable[str]) -> dict[str, Any]:
    """Return key -> value of texts `key=value`; a value is read as TOML or, failing that, as a string."""
    values = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals or not key.strip():
            raise ConfigError("--set", text, text, "key=value, for example train.learning_rate=1e-4")
        try:
            values[key.strip()] = tomllib.loads(f"value = {value}")["value"]
        except ValueError:
            values[key.strip()] = value.strip()
    return values


def _assign(values: dict[str, Any], key: str, value: Any) -> None:
    """Set the entry with a dotted key. A dictionary for a whole table, such as `train`, changes only its entries."""
    table = values
    *parents, last = key.split(".")
    for parent in parents:
        table = table.setdefault(parent, {})
        if not isinstance(table, dict):
            raise ConfigError("--set", key, table, f"`{parent}` to be a table")

    if not parents and isinstance(value, dict) and isinstance(table.get(last), dict):
        value = table[last] | value
    table[last] = value


def _table(values: Mapping[str, Any], key: str, source: str) -> Mapping[str, Any]:
    table = values.get(key, {})
    if not isinstance(table, Mapping):
        raise ConfigError(source, key, table, f"a table [{key}]")
    return table


def _read_agent(agent: Any, source: str) -> str:
    name = str(agent)
    if name in FORMER_AGENTS:
        expected = f"{FORMER_AGENTS[name]}, its name now; or maskable_ppo, which is the better first choice"
        raise ConfigError(source, "agent", agent, expected)
    if name not in AGENTS and not is_import_path(name):
        expected = f"one of {', '.join(sorted(AGENTS))}, or an SB3 algorithm as module:Class"
        raise ConfigError(source, "agent", agent, expected + did_you_mean(name, AGENTS))

    try:
        agent_class(name)
    except ValueError as error:
        raise ConfigError(source, "agent", agent, f"an SB3 algorithm ({error})") from error
    return name


def _read_search(values: Mapping[str, Any], agent_params: Any, source: str) -> dict[str, SearchRange]:
    """Return the search ranges by dotted key; both ends of each are validated like config values."""
    kinds = {"params": PROBLEMS[values["problem"]], "train": TrainConfig, "agent_params": type(agent_params)}
    ranges = {}
    for key, value in _table(values, "search", source).items():
        table, _, name = key.partition(".")
        where = f"search.{key}"
        if table not in kinds or not name:
            raise ConfigError(source, where, value, 'a quoted key such as "train.learning_rate"')
        _known_keys({name: value}, [f.name for f in dataclasses.fields(kinds[table]) if f.init], source, table)
        try:
            ranges[key] = read_range(value)
        except ValueError as error:
            raise ConfigError(source, where, value, str(error)) from None
        hint = get_type_hints(kinds[table])[name]
        for end in ranges[key].ends:
            _convert(end, hint, source, where)
            if table != "params":
                _read(kinds[table], {**_table(values, table, source), name: end}, source, where)
        if not ranges[key].whole and not ranges[key].choices and hint is int:
            raise ConfigError(source, where, value, "a step that is an integer")
    return ranges


def _known_keys(values: Mapping[str, Any], names: Iterable[str], source: str, table: str) -> None:
    names = list(names)
    for key in values:
        if key not in names:
            where = f" in [{table}]" if table else ""
            expected = f"a key{where} among {', '.join(sorted(names))}{did_you_mean(key, names)}"
            raise ConfigError(source, f"{table}.{key}" if table else key, values[key], expected)


def _read_params(kind: type[Any], values: Mapping[str, Any], source: str) -> dict[str, Any]:
    """Check the parameters of a problem; return only those given, so the problem's own defaults apply."""
    hints = get_type_hints(kind)
    _known_keys(values, [f.name for f in dataclasses.fields(kind) if f.init], source, "params")
    return {key: _convert(value, hints[key], source, f"params.{key}") for key, value in values.items()}


def _read(kind: type[Any], values: Mapping[str, Any], source: str, table: str) -> Any:
    hints = get_type_hints(kind)
    _known_keys(values, [f.name for f in dataclasses.fields(kind)], source, table)
    checked = {key: _convert(value, hints[key], source, f"{table}.{key}") for key, value in values.items()}
    try:
        return kind(**checked)
    except ValueError as error:
        raise ConfigError(source, table, dict(values), f"valid values ({error})") from None


_NAMES: dict[Any, str] = {int: "an integer", float: "a number", bool: "true or false", str: "a string"}


def _convert(value: Any, hint: Any, source: str, key: str) -> Any:
    """Return the value as the field's type. Types that TOML cannot express are left to the dataclass to check."""
    if _fits(value, hint):
        return float(value) if hint is float else tuple(value) if get_origin(hint) is tuple else value
    if get_origin(hint) in (Union, types.UnionType):
        for part in get_args(hint):
            if _fits(value, part):
                return _convert(value, part, source, key)
    raise ConfigError(source, key, value, _describe(hint))


_PLAIN = (type(None), bool, int, float, str, list, tuple, dict, date, datetime, time)  # types that TOML can express


def _fits(value: Any, hint: Any) -> bool:
    kind = get_origin(hint) or hint
    if hint is float:
        return isinstance(value, float) or (_fits(value, int) and abs(value) <= MAX_COUNT)
    if hint is int:
        return isinstance(value, int) and not isinstance(value, bool)
    if kind is tuple:
        return isinstance(value, list | tuple) and all(_fits(v, get_args(hint)[0]) for v in value)
    if kind in (bool, str, dict, type(None)):
        return isinstance(value, kind)
    return kind not in (Union, types.UnionType) and not isinstance(value, _PLAIN)


def _describe(hint: Any) -> str:
    if hint in _NAMES:
        return _NAMES[hint]
    if get_origin(hint) is tuple:
        return f"a list, each {_describe(get_args(hint)[0])}"
    return " or ".join(_describe(part) for part in get_args(hint) if part is not type(None)) or str(hint)


def _toml_table(values: Mapping[str, Any], prefix: str = "") -> Iterable[str]:
    """Yield plain entries first, then tables; omit None, which TOML cannot express and which is the default."""
    for key, value in values.items():
        if value is not None and not isinstance(value, Mapping):
            yield f"{_toml_key(key)} = {_toml_value(value)}"
    for key, value in values.items():
        if isinstance(value, Mapping):
            yield f"\n[{prefix}{_toml_key(key)}]"
            yield from _toml_table(value, f"{prefix}{_toml_key(key)}.")


def _toml_key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else str(_toml_value(key))


def _toml_value(value: Any) -> str:
    if isinstance(value, list | tuple):
        return f"[{', '.join(_toml_value(v) for v in value)}]"
    if isinstance(value, Mapping):
        return f"{{ {', '.join(f'{_toml_key(k)} = {_toml_value(v)}' for k, v in value.items())} }}"
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, float):
        return repr(value)
    if isinstance(value, bool | int | str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    raise TypeError(f"Expected a value that TOML can hold, got {value!r}.")


def in_range(values: object, name: str, low: float, high: float) -> None:
    """Raise ValueError unless the named field is within the closed range."""
    found = getattr(values, name)
    if not low <= found <= high:
        raise ValueError(f"Expected {name} from {low:g} to {high:g}, got {found}.")


if sys.version_info >= (3, 11):
    import tomllib as tomllib
else:
    import tomli as tomllib

CONFIG_FOLDER = (
    Path(__file__).resolve().parents[1] / "configs"
)  # beside `agents`, in the repository and where installed


def config_names() -> list[str]:
    """Return the names of all configs that ship with the library."""
    return sorted(path.relative_to(CONFIG_FOLDER).with_suffix("").as_posix() for path in CONFIG_FOLDER.glob("*/*.toml"))


def configs_for_problem(problem: str) -> dict[str, str]:
    """Return a problem's configs for `allocenv train`: name -> agent."""
    configs = {name: tomllib.loads(read_text(find_config(name))) for name in config_names()}
    return {name: config["agent"] for name, config in configs.items() if config.get("problem") == problem}


def find_config(config: str | os.PathLike[str]) -> Path:
    """Return the file of a config, given as a path or by the name of a config that ships with the library.

    Raises:
        InputError: neither exists; the message suggests similar names.
    """
    path, names = Path(config), config_names()
    if path.is_file():
        return path
    if path.as_posix() in names:
        return CONFIG_FOLDER / f"{path.as_posix()}.toml"
    name = path.with_suffix("").as_posix().removeprefix("configs/")
    near = [name] if name in names else get_close_matches(name, names, 3)
    hint = f"nearest: {', '.join(near)}" if near else "`allocenv list` names them"
    raise InputError(str(config), "file", "No such file", f"a TOML file or a config that ships with allocenv ({hint})")
