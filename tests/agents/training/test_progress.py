"""The lines that a training prints."""

import re

import pytest

from allocenv.agents.files.step_unit import DECISIONS, StepUnit
from allocenv.agents.training.progress import TrainingProgress, is_progress_line


@pytest.mark.parametrize(
    ("seconds_per_step", "percentages"), [(0.01, [0]), (0.05, [0, 40, 80]), (9, range(0, 100, 10))]
)
def test_a_log_gets_a_few_lines_however_long_the_training_takes(seconds_per_step, percentages, capsys, monkeypatch):
    monkeypatch.setattr("time.monotonic", lambda: 0.0)

    with TrainingProgress(
        "vm", total_steps=1_000, steps_done=0, unit=StepUnit(DECISIONS), enabled=True, logs_results=True
    ) as progress:
        progress.show_result("cost 2 → 1")
        for step in range(1, 1_001):
            monkeypatch.setattr("time.monotonic", lambda step=step: seconds_per_step * step)
            progress.update(step)

    lines = capsys.readouterr().err.splitlines()
    assert lines == [
        "vm  0% of 1,000 decisions",
        *(f"vm  {done}% of 1,000 decisions  cost 2 → 1" for done in percentages[1:]),
    ]
    assert all(map(is_progress_line, lines))


@pytest.mark.slow
def test_a_run_ends_with_its_result_and_the_next_command(cli, tiny_file):
    _, out, err = cli("train", tiny_file(total_steps=16, n_eval_episodes=1), "--processes", 1)

    result, ending = out.splitlines()
    assert re.fullmatch(r"vm  8 decisions  fragment rate [\d.]+ → [\d.]+ \(heuristic: [\d.]+\)", result)
    assert ending == "Saved in runs/vm/ppo/default. Next: allocenv evaluate runs"
    assert "http://localhost:6006/?runColorGroup=" in err


@pytest.mark.slow
def test_each_of_several_runs_gets_a_line_at_its_start_and_at_its_end(cli, tiny_file):
    _, _, err = cli("train", tiny_file(total_steps=16, n_eval_episodes=1), "--seeds", 2, "--processes", 1)

    lines = [line.partition("  ")[2] for line in err.splitlines() if line.startswith("vm ")]
    assert len(lines) == 4
    assert lines[::2] == 2 * ["0% of 8 decisions"]
    assert all(re.fullmatch(r"done  fragment rate [\d.]+ → [\d.]+ \(heuristic: [\d.]+\)", line) for line in lines[1::2])
