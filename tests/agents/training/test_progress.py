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
    assert f"objective   score\n{rows[0]}" in err  # no remark stands between the header and the rows
    assert len({(row.index("."), row.rindex(".")) for row in rows}) == 1  # the objectives and the scores are aligned
    assert [row.split()[3:] for row in rows[:2]] == [["0.00", "naive"], ["1.00", "best", "rule"]]
