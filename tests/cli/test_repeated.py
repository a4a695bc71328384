"""An option that is given twice adds up, or it is refused."""

import pytest
import typer

from allocenv.cli.app import app
from allocenv.cli.repeated import LIST_OPTIONS, merge_repeated
from allocenv.utils.errors import UserError
from tests.support.own_inputs import write, write_days, write_log


def all_commands(command=None):
    command = command or typer.main.get_command(app)
    if not hasattr(command, "list_commands"):
        return [command]
    return [leaf for name in command.list_commands(None) for leaf in all_commands(command.get_command(None, name))]


def test_no_option_of_any_command_loses_a_value():
    for command in all_commands():
        for option in command.params:
            if option.param_type_name != "option" or option.is_flag:
                continue

            flag = option.opts[0]
            words = [flag, "1", f"{flag}=2"]
            if option.multiple:
                assert merge_repeated(command, words) == [f"{flag}=1", f"{flag}=2"]
            elif flag in LIST_OPTIONS:
                assert merge_repeated(command, words) == [f"{flag}=1,2"]
            else:
                with pytest.raises(UserError, match=f"^{flag} is given twice"):
                    merge_repeated(command, words)


def test_every_option_that_takes_a_list_with_commas_adds_up():
    options = [option for command in all_commands() for option in command.params if option.param_type_name == "option"]
    lists = {option.opts[0] for option in options if (option.help or "").startswith("Comma-separated")}

    assert lists | {"--columns"} == set(LIST_OPTIONS)


def test_a_value_that_looks_like_an_option_is_no_repetition():
    train = typer.main.get_command(app).commands["train"]

    assert merge_repeated(train, ["--out", "--out", "vm", "--", "--out"]) == ["--out=--out", "vm", "--", "--out"]


def test_a_second_columns_adds_to_the_first(succeeds):
    write_log(header="key,right,rollouts")

    succeeds("plan", "budget", "--input", "log.csv", "--columns", "prompt_id=key", "--columns", "correct=right")


@pytest.mark.parametrize(
    "words",
    [
        "train vm --resume --no-resume",
        "train vm --set n_pms=4 --set n_pms=5",
        "train vm --set n_pms=4 --set params.n_pms=5",
        "train vm --steps 8 --set train.total_steps=16",
        "train vm --seed 1 --set seed=2",
        "train vm --init vm_two_stage --set init=vm_vmr2l",
        "evaluate budget --columns tokens=a --set columns=tokens=b",
        "plan budget --input log.csv --columns tokens=a --columns tokens=b",
        "data generate vm --out a.json --out b.json",
    ],
)
def test_two_values_for_one_setting_are_refused(words, fails):
    write_log()

    assert " twice" in fails(*words.split())


@pytest.mark.parametrize("command", ["train missions --input", "evaluate missions --instances"])
@pytest.mark.parametrize("matches", ["week1 week2", "week1/0.json week2/notes.csv"])
def test_a_pattern_with_several_matches_is_refused_by_its_option(command, matches, fails):
    write_days("week1", range(2))
    write("week2/notes.csv", ["id"])

    assert f"{command.split()[-1]} takes one path" in fails(*command.split(), *matches.split())
