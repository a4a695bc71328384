"""The lines that a training prints."""

import pytest

from allocenv.agents.training.progress import TrainingProgress


def test_a_log_gets_the_first_validation_and_one_for_each_tenth(capsys):
    progress = TrainingProgress(total_steps=95, steps_done=0, enabled=True)
    for step in range(0, 97, 4):
        progress.print_step(step, str(step))

    assert list(map(int, capsys.readouterr().err.split())) == [0, 12, 20, 32, 40, 52, 60, 72, 80, 92, 96]


@pytest.mark.slow
def test_the_validations_and_the_baselines_are_rows_of_one_table(cli):
    small = ("--steps", 1, "--set", "n_periods=20", "--set", "train.figures=false")
    _, _, err = cli("train", "allocenv.examples.inventory:Inventory/cma_es", *small, "--processes", 1)

    rows = [line for line in err.splitlines() if line.startswith(("  baseline ", "  agent at step "))]
    assert len(rows) == 4
    assert f"objective   score  vs. heuristic\n{rows[0]}" in err  # no remark stands between the header and the rows
    assert (
        len({(row.index("."), row.index(".", row.index(".") + 1)) for row in rows}) == 1
    )  # the objectives and the scores are aligned

    naive, rule = (row.split()[2:] for row in rows[:2])
    assert [naive[1], *naive[-2:], *rule[1:]] == ["0.00", "naive", "baseline", "1.00", "best", "heuristic"]
    assert float(naive[2].removesuffix("%")) == pytest.approx(100 * (float(naive[0]) / float(rule[0]) - 1), abs=0.2)


@pytest.mark.slow
def test_each_of_several_runs_gets_a_line_at_its_start_and_at_its_end(cli, tiny_file):
    _, _, err = cli("train", tiny_file(total_steps=16, n_eval_episodes=1), "--seeds", 2, "--processes", 1)

    lines = [line for line in err.splitlines() if not line.startswith(("Compiling", "Warning"))]
    first_words = [line.partition(" ")[0] for line in lines[:8]]
    assert first_words == ["To", "Scores", "Training", "Note:", "vm", "Training", "vm", "Validation"]


def test_a_log_tells_early_how_long_the_training_will_take(capsys, monkeypatch):
    progress = TrainingProgress(total_steps=1_000, steps_done=0, enabled=True)
    for step in range(1, 100):
        monkeypatch.setattr("time.monotonic", lambda step=step: float(step))
        progress.update("agent", step, 1.0)

    assert capsys.readouterr().err == "Time left: about 16 minutes, at step 22 of 1,000.\n"
