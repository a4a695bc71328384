"""The start of programs and commands, each in a new process."""

from collections.abc import Iterator
from pathlib import Path

import allocenv
from benchmarks.speed.table.measuring import Timing, new_process
from benchmarks.speed.table.players import SIZES, folder_of_runs

CARTPOLE = "CartPole's first step"
NUMBA = "numba's import"
CHART = "an empty chart"
SB3 = "SB3's first step"

FIRST_STEP = "import gymnasium as gym; env = gym.make('{}'); env.reset(); env.step(0)"
REFERENCES = {
    CARTPOLE: FIRST_STEP.format("CartPole-v1"),
    NUMBA: "import gymnasium, numba",
    CHART: "from matplotlib.figure import Figure; figure = Figure(); figure.subplots(); figure.savefig('a.svg')",
    SB3: "import os, stable_baselines3 as sb3; sb3.PPO('MlpPolicy', 'CartPole-v1').learn(1, lambda *_: os._exit(0))",
}
STOP_AT_FIRST_STEP = """
import os, allocenv.wrappers.sb3 as sb3, allocenv.cli.app as app
sb3.AllocVecEnv.step_wait = lambda self: os._exit(0)
app.main()
"""


def start() -> Iterator[Timing]:
    reference_costs = {name: new_process("-c", code) for name, code in REFERENCES.items()}
    yield from (Timing(name, [cost]) for name, cost in reference_costs.items())

    def timing(name: str, reference: str, *arguments: str, status: int = 0) -> Timing:
        return Timing(name, [new_process(*arguments, status=status)], reference, [reference_costs[reference]])

    def command(name: str, reference: str, words: str, status: int = 0) -> Timing:
        return timing(name, reference, "-m", "allocenv", *words.split(), status=status)

    yield timing("import allocenv", CARTPOLE, "-c", "import allocenv")
    for name in SIZES:
        code = "import allocenv; " + FIRST_STEP.format(allocenv.make(name).spec.id)
        yield timing(f"{name}: first step", NUMBA, "-c", code)

    yield command("allocenv --help", CARTPOLE, "--help")
    yield command("allocenv list", CARTPOLE, "list")
    yield command("train, refusing a misspelt setting", NUMBA, "train vm --set n_pm=3", status=2)
    yield command("compare, refusing a missing folder", NUMBA, "compare nowhere", status=2)
    yield command("compare, one run", CHART, f"compare {folder_of_runs(1)}")

    Path("mine.py").write_text("def first(obs):\n    return int(obs['action_mask'].argmax())\n")
    words = "evaluate budget --agent mine:first --against naive --limit 1 --set prompts=32 --processes 1"
    yield command("evaluate, a function on one instance", NUMBA, words)
    yield timing("train vm, until its first step", SB3, "-c", STOP_AT_FIRST_STEP, "train", "vm", "--processes", "1")
