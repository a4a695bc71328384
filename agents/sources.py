"""Finding the files of an agent from the path or the name that a user gives."""

from pathlib import Path
from typing import Literal, NamedTuple

from allocenv.agents.model_cards import model_cards, weights_file
from allocenv.agents.runs import CHECKPOINTS_FOLDER, find_runs, is_run
from allocenv.utils.spelling import did_you_mean


class AgentFiles(NamedTuple):
    """Where an agent is stored: in a run folder, in a .safetensors file, or in a .zip file of Stable-Baselines3."""

    kind: Literal["run", "safetensors", "sb3"]
    path: Path
    checkpoint: str = "best"  # of a run


def find_agent_files(source: str) -> AgentFiles | None:
    """Return the files that a path or the name of a pretrained agent stands for; None if there are none."""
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
    """Return what the user may have meant by a source without files, to append to a sentence."""
    path = Path(source).expanduser()

    runs = find_runs(path)
    if runs:
        return f"; name one of the runs in it, such as {runs[0]}"

    if Path(f"{path}.zip").is_file():  # it can run code, so it is opened only if it is named in full
        return f" (did you mean `{path}.zip`?)"
    if path.exists():
        return ""
    return f"; there is no such file{did_you_mean(str(path), model_cards())}"
