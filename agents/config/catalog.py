"""The built-in configs, such as `vm/two_stage`, which are stored in the `configs` folder."""

import os
import re
from difflib import get_close_matches
from itertools import takewhile
from pathlib import Path

from allocenv.agents.config.toml import read_toml
from allocenv.agents.registry import AGENTS
from allocenv.problems.registry import problem_of_env_id
from allocenv.utils.errors import InputError

# `configs` is a sibling of `agents`, both in the repository and in the installed package.
CONFIG_FOLDER = Path(__file__).resolve().parents[2] / "configs"


def config_names() -> list[str]:
    """Return the names of all built-in configs."""
    return sorted(f"{path.parent.name}/{path.stem}" for path in CONFIG_FOLDER.glob("*/*.toml"))


def configs_for_problem(problem: str) -> dict[str, str]:
    """Return a mapping from each of the problem's built-in config names to the agent it trains."""
    agent_by_config = {}
    for name in config_names():
        tables = read_toml(CONFIG_FOLDER / f"{name}.toml")
        if tables.get("problem") == problem:
            agent_by_config[name] = tables["agent"]
    return agent_by_config


def describe_config(name: str) -> str:
    """Return the first sentence of the comment with which a built-in config begins."""
    lines = (CONFIG_FOLDER / f"{name}.toml").read_text(encoding="utf-8").splitlines()
    comment = " ".join(line.removeprefix("# ") for line in takewhile(lambda line: line.startswith("#"), lines))
    return re.split(r"(?<=\.) ", comment)[0]


def find_config(config: str | os.PathLike[str]) -> Path:
    """Return the file of a config, given as a path or as the name of a built-in config.

    Raises:
        InputError: neither exists. The message suggests similar names.
    """
    path = Path(config)
    if path.is_file():
        return path

    if path.as_posix() in config_names():
        return CONFIG_FOLDER / f"{path.as_posix()}.toml"

    raise InputError.saying(str(config), f"there is no such file or built-in config ({_suggestion(path)})")


def _suggestion(path: Path) -> str:
    """Return a hint listing the problems, built-in configs and agents that the user may have meant."""
    names = config_names()
    name = path.with_suffix("").as_posix().removeprefix("configs/")
    if name in names:
        return f"nearest: {name}"

    if problem := problem_of_env_id(path.as_posix()) or problem_of_env_id(path.parent.as_posix()):
        return f"that is a Gymnasium id, and its problem is called {problem}"

    if "," in name and "/" not in name:
        return f"separate problems with spaces, as in: {name.replace(',', ' ')}"

    first_word = re.split(r"[\W_]", name)[0]  # as in `task-allocation`
    configs_of_problem = [other for other in names if other.startswith(f"{first_word}/")]
    agents_on_problem = [f"{first_word}/{agent}" for agent in AGENTS if configs_of_problem]
    problems = [] if "/" in name else [other.partition("/")[0] for other in names]

    similar_names = get_close_matches(name.lower(), {*names, *agents_on_problem, *problems}, n=3) or configs_of_problem
    if similar_names:
        return f"nearest: {', '.join(similar_names)}"
    return "`allocenv list` names them"
