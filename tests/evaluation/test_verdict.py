"""Validation chooses, and only `evaluate` gives a verdict. All of this is tested on real runs."""

import os
import pickle
import re
import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.cma_es.agent import CmaEsAgent
from allocenv.agents.training.event_file import read_scalars
from allocenv.agents.training.tensorboard import BEST_OBJECTIVE_TAG, BEST_SCORE_TAG
from allocenv.core.instances.instance_sets import TEST
from allocenv.evaluation.conclusion.text import print_validation
from allocenv.evaluation.inputs.train_results import runs_apart
from allocenv.utils.display.console import printed_text
from allocenv.utils.hashing import fingerprint
from tests.support.machines import MACHINES, Machines, fastest
from tests.support.sales_desk import with_rules
from tests.support.shop import BRIEFLY, N_PURCHASES, SHOP, Shop, cheapest, train

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("cli")]

TEST_OFFERS = [offers for _, offers in Shop().instance_set(TEST)]


def is_among(offers, instances):
    return any(np.array_equal(offers, instance) for instance in instances)


class WithTrap(Shop):
    """On three test instances, all but the best plan are dead ends."""

    def view(self, basket):
        best_cost = basket.offers[:N_PURCHASES].sum(axis=1).min(axis=1).sum()
        is_stuck = is_among(basket.offers, TEST_OFFERS[:3]) and basket.cost > best_cost + 1e-9
        return replace(super().view(basket), missing=int(is_stuck))


class WithRivals(Shop):
    """The heuristic that validation prefers is the worse one on the test instances."""


def bold(basket, view):
    return cheapest(basket, view) * (-1 if is_among(basket.offers, TEST_OFFERS) else 1)


def careful(basket, view):
    price, postage = basket.offers[basket.now]
    return -(price + postage / 2)[None]


allocenv.register(allocenv.ProblemSpec(WithRivals, rules={"bold": bold, "careful": careful}))


def figures_of(results):
    return results.to_pandas().drop(columns="seconds")


def test_train_has_the_figures_of_evaluate_on_instances_that_chose_nothing():
    result = train(seeds=2)

    results = result.evaluations[SHOP]
    chosen_on = Shop().validation_instances(result.best.n_ranked_on)

    assert figures_of(results).equals(figures_of(allocenv.evaluate("runs")))
    assert set(results.fingerprints.values()).isdisjoint(map(fingerprint, chosen_on))
    assert "Use the heuristic cheapest" in repr(result)


def test_the_agent_meets_every_heuristic_and_not_only_the_best_of_validation():
    result = train(f"{__name__}:WithRivals")

    assert result.best.validation.heuristic == "bold"
    assert result.verdict == "worse"
    assert re.search(r"Use the heuristic careful: your agent is [\d.]+% worse\.", repr(result))


def test_an_agent_that_runs_into_a_dead_end_gets_no_verdict():
    result = train(f"{__name__}:WithTrap")

    assert result.best.validation.score is not None
    assert result.verdict is None
    assert "since your agent has invalid plans" in repr(result)


def test_all_figures_are_those_of_the_chosen_checkpoint_and_not_of_the_last(monkeypatch, succeeds):
    monkeypatch.setattr(CmaEsAgent, "_find_simpler_weights", lambda agent: np.eye(*agent.terms.shape))  # the dearest

    result = train(seeds=2)

    run = result.best
    last = allocenv.evaluate(run.folder / "checkpoints/last").to_pandas().query("kind == 'yours'")
    assert last.score.item() < 0 < result.evaluations[SHOP].to_pandas().score["cma_es"]
    assert run.rank.cost < 3 * N_PURCHASES  # the cost of random play
    assert read_scalars(run.folder, BEST_SCORE_TAG)[-1].value == pytest.approx(run.validation.score)

    shutil.rmtree(result.evaluations[SHOP].folder)  # so that `compare` shows the validation
    assert f" {run.validation.objective:.2f} " in succeeds("compare", run.folder)


def test_the_seeds_share_a_result_with_their_mean_and_range(cli):
    _, out, _ = cli("train", f"{SHOP}/cma_es", "--seeds", 2, *BRIEFLY)

    costs = [read_scalars(run, BEST_OBJECTIVE_TAG)[-1].value for run in Path("runs").glob("*/cma_es/*")]
    printed = re.search(r"→ (\S+) .*\n +mean of 2 seeds, from (\S+) to (\S+)", out).groups()
    assert list(map(float, printed)) == pytest.approx([np.mean(costs), min(costs), max(costs)], rel=1e-3)


def test_remarks_stand_below_the_result_so_that_it_fits_a_narrow_terminal():
    first, second = train(seeds=2).runs
    late = replace(first.validation, step=12_160, last_step=12_160)
    runs = [replace(first, validation=late), replace(second, validation=replace(late, step=5_760))]

    def lines_of(runs):
        return printed_text(lambda console: print_validation(console, runs)).splitlines()

    (result,) = lines_of(runs[:1])
    indent = " " * result.index("12,160")

    assert lines_of(runs[1:]) == [result, f"{indent}checkpoint at 5,760 of 12,160 decisions"]
    assert lines_of(runs)[0] == result
    assert re.fullmatch(
        rf"{indent}mean of 2 seeds, from \S+ to \S+; 1 seed at an earlier checkpoint", lines_of(runs)[1]
    )


def test_a_built_in_problem_gets_its_verdict_only_from_evaluate(cli):
    options = ("--steps", 1, "--set", "n_pms=4", "--set", "max_moves=2", "--set", "train.figures=false")

    _, out, _ = cli("train", "vm/cma_es", *options)
    results = allocenv.evaluate("runs")

    assert "(heuristic: " in out
    assert not re.search("better|worse|undecided", out)
    assert sorted(results.kinds.values()) == [*3 * ["heuristic"], "naive", "pretrained", "yours"]
    assert results.kinds["pretrained"] == "pretrained"
    assert len(results.labels) == 100


@pytest.mark.parametrize(("options", "n_instances"), [({}, 30), ({"limit": 5}, 5), ({"instances": "validation"}, 20)])
def test_the_length_of_its_episodes_sets_the_test_instances_of_a_users_problem(options, n_instances, monkeypatch):
    monkeypatch.setattr("allocenv.evaluation.inputs.setting.MAX_TEST_INSTANCES", 400)
    monkeypatch.setattr("allocenv.evaluation.inputs.setting.TEST_DECISIONS", 30 * N_PURCHASES)

    assert len(allocenv.evaluate(SHOP, against="heuristic", **options).labels) == n_instances


def test_validation_instances_give_a_difference_but_no_verdict():
    table = allocenv.evaluate(train(), instances="validation").to_pandas()

    assert table.difference_low["cma_es-seed0"] > 0
    assert table.verdict.dropna().to_dict() == {"random": "worse"}


def test_there_is_no_verdict_on_the_training_data():
    result = train(MACHINES, {"source": "tests.support.machines:NAMED"})

    assert result.verdict is None
    assert not result.evaluations


def test_the_result_is_its_best_run_as_a_path_and_all_its_runs_in_a_comparison():
    result = train(seeds=2)

    assert str(result) == f"{result}" == os.fspath(result.best.folder)
    assert not hasattr(result, "exists")
    assert pickle.loads(pickle.dumps(result)) == result
    for arguments in ([result], [[result]], [SHOP, result], [SHOP, {"mine": result}]):
        assert allocenv.evaluate(*arguments, limit=2).to_pandas().seeds.max() == 2
    assert list(runs_apart({"mine": result})) == ["mine-cma_es-seed0", "mine-cma_es-seed1"]  # for the benchmark


def test_an_output_folder_may_begin_with_the_home_folder(monkeypatch, tmp_path):
    expand = os.path.expanduser
    monkeypatch.setattr(os.path, "expanduser", lambda path: expand(re.sub("^~.mine", "home", os.fspath(path))))

    allocenv.evaluate(train(out="~/mine/runs"), limit=2, out="~/mine/results")

    assert [folder.name for folder in tmp_path.iterdir()] == ["home"]


def test_an_evaluation_names_a_rare_disaster():
    def risky(state, view):
        return fastest(state, view) * (-1 if len(state.waits) == 2 else 1)

    instances = {f"{n_jobs} jobs": np.tile([1.0, 100.0], (n_jobs, 1)) for n_jobs in range(2, 9)}

    table = str(
        allocenv.evaluate(
            with_rules(Machines, fastest=fastest, risky=risky)(), against="fastest,risky", instances=instances
        )
    )

    assert "Caution: on its worst instance, 2 jobs, risky reaches 200.0, against 2.000 for fastest." in table


def test_a_rule_near_the_optimum_is_named_at_the_start_and_no_more_steps_are_advised(cli):
    options = ("--steps", 1, "--set", "n_jobs=5", "--set", "train.figures=false")

    _, _, err = cli("train", "allocenv.examples.tardiness:Tardiness/two_stage", *options)

    assert err.index("is proven to be") < err.index("There is little to gain")
    assert "within 1% of the proven optimum" in err
    assert "more --steps" not in err
    assert "other learner" not in err
