"""Rows are reused, in evaluations and in training, only if no code of the user's has a part in them."""

import os
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

import allocenv
from allocenv.agents.training.baselines import start_baselines
from allocenv.agents.training.validation import Validation
from allocenv.agents.two_stage.graph.network import GraphNetwork
from allocenv.playing.collecting import RowProgress
from allocenv.problems import dependencies, registry
from allocenv.problems.storage.simulator.devices import DEVICES, write_device
from allocenv.problems.voting.problem import Voting
from allocenv.utils.processes import task_cache
from allocenv.utils.processes.task_cache import SIZE_VARIABLE, ResultCache, trim_caches
from tests.support.machines import Machines


@dataclass(frozen=True)
class Priced(Machines):
    def view(self, state):
        view = super().view(state)
        return replace(view, cost=view.cost * float(Path("price.txt").read_text()))


@dataclass(frozen=True)
class Variant(Voting):
    pass


class OwnNetwork(GraphNetwork):
    pass


@pytest.fixture(autouse=True)
def _with_cache(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv(SIZE_VARIABLE)
    monkeypatch.setattr(task_cache, "user_cache_path", lambda *_, **__: tmp_path / "cache")
    monkeypatch.setattr(dependencies, "is_edited_since_import", lambda: False)  # as it is while a developer works


def evaluate(problem="voting", **options):
    return allocenv.evaluate(problem, **{"against": "index", "limit": 4} | options)


def test_another_table_reuses_a_baseline_with_its_plans_and_says_so():
    first = evaluate()

    second = evaluate(against="index,random")

    reused_rows = [row for row in second.rows if row.method == "index"]
    assert [(row.wall, row.packed_plan) for row in reused_rows] == [(row.wall, row.packed_plan) for row in first.rows]
    assert second.details["reused"] == ["index"]
    assert "reused" in second.to_markdown()


@pytest.mark.parametrize("change", [{"selection": "majority"}, {"seed": 1}, {"instances": "validation"}])
def test_other_settings_are_computed_again(change):
    evaluate()

    assert evaluate(**change).details["reused"] == []


@pytest.mark.slow
def test_a_file_that_a_parameter_names_counts_with_its_content():
    def reused(device):
        write_device(replace(DEVICES[device], name="mine"), Path("mine.json"))
        return evaluate("storage", against="lru", limit=1, devices="H,mine.json", max_requests=200).details["reused"]

    assert [reused("M"), reused("M"), reused("L")] == [[], ["lru"], []]


def test_a_users_problem_is_evaluated_again_whatever_it_reads():
    def objective(price):
        Path("price.txt").write_text(price)
        return evaluate(Priced(), against="first_fit", out=f"at_{price}").to_pandas().objective.item()

    assert objective("2") == 2 * objective("1")


def test_a_subclass_or_a_spec_of_the_users_is_evaluated_again(monkeypatch):
    evaluate()
    evaluate(Variant())
    assert evaluate(Variant()).details["reused"] == []

    monkeypatch.setitem(registry._registrations, Voting, lambda: None)
    assert evaluate().details["reused"] == []


def test_a_training_is_judged_against_todays_baselines():
    def random_costs(price):
        Path("price.txt").write_text(price)
        return next(start_baselines(Validation(Priced(), 2), Path("baselines"))).metrics["random"]["objective"]

    assert random_costs("2") == 2 * random_costs("1")


@pytest.mark.parametrize(("megabytes", "is_stored"), [("0", False), ("1", True)])
def test_the_same_switch_turns_off_the_cache_of_a_training(megabytes, is_stored, monkeypatch):
    monkeypatch.setenv(SIZE_VARIABLE, megabytes)

    next(start_baselines(Validation(Voting(), 2), task_cache.results_folder()))

    assert Path("cache").exists() == is_stored


def test_more_instances_give_the_rows_of_a_fresh_evaluation(monkeypatch):
    def outcomes(limit):
        results = allocenv.evaluate("voting", against="index,random", limit=limit, questions=4)
        return [(row.method, row.instance, row.objective) for row in results.rows], results.details["reused"]

    outcomes(limit=3)
    rows, reused = outcomes(limit=6)
    monkeypatch.setenv(SIZE_VARIABLE, "0")

    assert reused == ["index", "random"]
    assert outcomes(limit=6) == (rows, [])


def outcomes_of(results):
    return [(row.method, row.instance, row.run, row.objective, row.packed_plan) for row in results.rows]


def train(seeds=1, **overrides):
    settings = {"n_pms": 6, "max_moves": 3, "train.figures": False, "train.n_eval_episodes": 2} | overrides
    return allocenv.train("vm", steps=32, seeds=seeds, overrides=settings, progress=False)


def test_an_interrupted_evaluation_goes_on_with_the_rows_that_had_arrived(monkeypatch):
    def interrupt(self, row):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(RowProgress, "show_row", interrupt)
        with pytest.raises(KeyboardInterrupt):
            evaluate(against="random")
    resumed = evaluate(against="random")
    monkeypatch.setenv(SIZE_VARIABLE, "0")

    assert resumed.details["reused"] == ["random"]
    assert outcomes_of(resumed) == outcomes_of(evaluate(against="random"))


@pytest.mark.slow
def test_an_agents_rows_are_reused_under_any_name_but_only_for_its_weights():
    first, second = (run.folder for run in train(seeds=2).runs)

    def play(**agents):
        return allocenv.evaluate("vm", agents, against=[], limit=2, n_pms=6, max_moves=3)

    played = play(mine=[first, second])

    assert play(mine=second).details["reused"] == []
    assert play(renamed=[first, second]).details["reused"] == ["renamed"]
    assert outcomes_of(play(mine=[first, second])) == outcomes_of(played)


@pytest.mark.slow
def test_a_users_network_or_function_is_played_again():
    run = train(**{"agent_params.network": f"{__name__}:OwnNetwork"})

    def reused():
        against = ["greedy", lambda obs: obs["action_mask"].argmax()]
        return allocenv.evaluate(run, against=against, limit=2).details["reused"]

    assert [reused(), reused()] == [[], ["greedy"]]


@pytest.mark.parametrize(
    "play", [evaluate, lambda: next(start_baselines(Validation(Voting(), 2), task_cache.results_folder()))]
)
def test_whatever_stores_rows_makes_room_for_them(play, monkeypatch):
    monkeypatch.setenv(SIZE_VARIABLE, "1")
    old_cache = ResultCache(task_cache.results_folder(), "0" * 16)
    old_cache.write({"task": "x" * 10**6})
    (old_cache.folder / task_cache.LOCK_FILE).touch()
    os.utime(old_cache.folder, (1e9, 1e9))

    play()

    assert not old_cache.folder.exists()
    assert any(task_cache.results_folder().iterdir())


def test_a_cache_that_cannot_be_written_does_no_harm():
    Path("cache").write_text("a file in its place")

    assert len(evaluate().rows) == 4


def test_the_least_recently_used_results_make_room(tmp_path):
    caches = [ResultCache(tmp_path / "cache", digit * 16) for digit in "012"]
    for age, cache in enumerate(caches):
        cache.write({"task": "x" * 1000})
        os.utime(cache.folder, (1e9 - 10 * age,) * 2)
    caches[2].touch()

    trim_caches(tmp_path / "cache", max_bytes=2500)

    assert [bool(cache.read()) for cache in caches] == [True, False, True]
