"""Train, resume, evaluate and compare both agents through the system's shell, in a temporary folder.

`.ci/windows` runs this under Wine, where the shell is cmd.exe and redirected output is in a code page.
"""

import json
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

AGENTS = ("two_stage", "maskable_ppo")
RUNS = "Ann's runs"
SMALL = "--set n_pms=6 --set max_moves=2 --set train.n_eval_episodes=2 --set train.eval_every=500"
FIRST_STEPS = 500
TOTAL_STEPS = 3000


def run(command: str, folder: Path) -> str:
    """Run a command, print its output, and return it."""
    print(f"> {command}", flush=True)
    process = subprocess.run(
        command, shell=True, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    print(process.stdout, flush=True)
    process.check_returncode()
    return process.stdout


def train_and_evaluate(agent: str, folder: Path) -> None:
    training = f'allocenv train vm/{agent} {SMALL} --set name={agent}-seed0 --out "{RUNS}"'
    run(f"{training} --steps {FIRST_STEPS}", folder)
    output = run(f"{training} --steps {TOTAL_STEPS}", folder)
    assert "is resumed after" in output

    suggested_command = output.partition("Next: ")[2].strip()
    output = run(f"{suggested_command} --against greedy,look_ahead --limit 3 --seconds 0.05 --out {agent}", folder)
    assert f"{agent}-seed0" in output


def check_curve(run_folder: Path) -> None:
    """Check that TensorBoard reads one curve of the score through both sessions."""
    (events_folder,) = {file.parent for file in run_folder.rglob("events.out.*")}
    events = EventAccumulator(str(events_folder)).Reload()
    tag = next(tag for tag in events.Tags()["scalars"] if "score" in tag)
    steps = [event.step for event in events.Scalars(tag)]

    print(f"TensorBoard reads {tag} at the steps {steps}.")
    assert steps == sorted(set(steps))
    assert steps[0] == 0

    last = json.loads((events_folder / "results.json").read_text("utf-8"))["evaluations"][-1]
    assert last["step"] >= TOTAL_STEPS
    assert steps[-1] == last["decisions"]


def main(folder: Path) -> None:
    for agent in AGENTS:
        train_and_evaluate(agent, folder)
        check_curve(folder / RUNS / "vm" / agent / f"{agent}-seed0")

    run(f'allocenv compare {" ".join(AGENTS)} "{RUNS}/vm" --html report.html', folder)
    report = (folder / "report.html").read_text(encoding="utf-8")
    assert all(f"{agent}-seed0" in report for agent in AGENTS)


if __name__ == "__main__":
    with TemporaryDirectory(prefix="Łódź ") as name:
        main(Path(name))
