"""Resolving a user-supplied path or name to an agent's files."""

from pathlib import Path
from typing import Literal, NamedTuple

from allocenv.agents.files.model_cards import model_cards, weights_file
from allocenv.agents.files.runs import CHECKPOINTS_FOLDER, find_runs, is_run
from allocenv.problems.registry import PROBLEMS, built_in_names, form_name, problem_of_env_id, spec_of
from allocenv.utils.display.spelling import did_you_mean


class AgentFiles(NamedTuple):
    """Where an agent is stored: a run folder, a .safetensors file, or a Stable-Baselines3 .zip file."""

    kind: Literal["run", "safetensors", "sb3"]
    path: Path
    checkpoint: str = "best"  # only used for runs


def find_agent_files(source: str) -> AgentFiles | None:
    """Resolve a path or a pretrained agent's name to its files; None if there are none."""
    path = Path(source).expanduser()
    if is_run(path):
        return AgentFiles("run", path)

    parent = path.absolute().parent
    if parent.name == CHECKPOINTS_FOLDER and is_run(parent.parent):
        return AgentFiles("run", parent.parent, checkpoint=path.name)

    if path.is_file() and path.suffix == ".safetensors":
        return AgentFiles("safetensors", path)
    if path.is_file() and path.suffix == ".zip":
        return AgentFiles("sb3", path)

    if source in model_cards():
        return AgentFiles("safetensors", weights_file(source))
    return None


def source_hint(source: str) -> str:
    """Return a hint to append to the error message for a source that could not be found."""
    path = Path(source).expanduser()

    runs = find_runs(path)
    if runs:
        return f"; name one of the runs in it, such as {runs[0]}"

    if Path(f"{path}.zip").is_file():  # loading a .zip can run code, so the extension is never added implicitly
        return f" (did you mean `{path}.zip`?)"

    problem = source if source in built_in_names() else problem_of_env_id(source)
    if problem and (names := _pretrained_for(problem)):
        return f"; that is a problem, and its pretrained agents are {', '.join(names)}"
    if path.exists():
        return ""

    # `allocenv list PROBLEM` and `--against` leave out the problem's name, which is needed here.
    if full_names := [name for name in model_cards() if name.partition("_")[2] == source]:
        return f"; the pretrained agents of that name are {', '.join(full_names)}"
    if problems := [name for name in PROBLEMS if source in spec_of(PROBLEMS[name]).solver_descriptions]:
        return f"; that is a baseline of {' and '.join(problems)}, which `evaluate` takes under --against"
    return f"; there is no such file{did_you_mean(str(path), model_cards())}"


def _pretrained_for(problem: str) -> list[str]:
    """Return the pretrained agents that were trained on a problem or a form."""
    configs = {name: card["config"] for name, card in model_cards().items()}
    return [name for name, config in configs.items() if form_name(config["problem"], config["params"]) == problem]
