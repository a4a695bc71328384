"""The lines that a training prints."""

from allocenv.agents.training.progress import TrainingProgress


def test_a_log_gets_the_first_validation_and_one_for_each_tenth(capsys):
    progress = TrainingProgress(total_steps=95, steps_done=0, enabled=True)
    for step in range(0, 97, 4):
        progress.print_step(step, str(step))

    assert list(map(int, capsys.readouterr().err.split())) == [0, 12, 20, 32, 40, 52, 60, 72, 80, 92, 96]
