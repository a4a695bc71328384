"""Planning a call of `train` where a run exists already."""

import shutil
from pathlib import Path

import pytest

import allocenv
from tests.support.own_inputs import BRIEF, write_log

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cli")]


def train(config="budget", settings=(), **options):
    return allocenv.train(config, overrides=BRIEF | {"passes": 0.25} | dict(settings), progress=False, **options)


@pytest.mark.parametrize("has_input", [False, True])
@pytest.mark.parametrize("place", ["received", "elsewhere/budget/two_stage/{name}"])
def test_a_moved_run_continues_where_it_lies(place, has_input, succeeds):
    run = Path(train(input=write_log() if has_input else None))
    moved = Path(shutil.move(run, place.format(name=run.name)))
    shutil.rmtree("runs")

    succeeds("train", moved, "--steps", 64)

    assert allocenv.load(moved).checkpoint.last_step == 64
    assert not Path("runs").exists()


def test_a_run_under_another_name_is_a_new_one_and_out_is_used_or_refused(fails):
    shutil.move(train(), "received")

    assert Path(train("received", {"name": "again"}, out="other")) == Path("other/budget/two_stage/again")
    assert "received continues in its own folder" in fails("train", "received", "--out", "other")


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"prompts": 128}, "trained with the default prompts=256, and you asked for prompts=128."),
        ({"init": "budget_two_stage"}, 'trained with no init, and you asked for init="budget_two_stage".'),
    ],
)
def test_a_changed_setting_is_refused_in_a_sentence_whose_remedy_works(change, sentence):
    train(settings={"name": "mine"})

    with pytest.raises(allocenv.UserError) as refusal:
        train(settings=change | {"name": "mine"})

    assert f"{sentence} To keep the run, start a new one with --set name=NAME." in str(refusal.value)
    assert train(settings=change | {"name": "other"})
