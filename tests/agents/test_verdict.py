"""The last word of a training is a verdict on fresh instances, and agrees with an evaluation on them."""

import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.config import RunConfig
from allocenv.agents.training.baselines import BaselineResults
from allocenv.agents.training.validation import Validation
from allocenv.agents.verdict.assessment import Assessment
from allocenv.agents.verdict.comparison import compare
from allocenv.core.reporting.score import ObjectiveLabel
from tests.support.machines import MACHINES, Machines, fastest
from tests.support.sales_desk import Desk, with_rules
from tests.support.training import SMALL_PARAMS

N_INSTANCES = 6
NOISE = np.array([0.01, -0.01] * 3)
COSTS = np.full(N_INSTANCES, 10.0)
DELAY = ObjectiveLabel("delay")


def result_for(costs, rule_costs, naive_costs, label=DELAY, room=np.inf, names=("agent",)):
    """Return the result of runs with these costs on the fresh instances."""
    baselines = BaselineResults({"rule": {}}, naive="naive", rule="rule", room=room)
    labels = [f"instance-{index}" for index in range(len(costs))]
    figures = {
        "n_fresh": len(costs),
        "n_invalid": np.isinf(costs).sum(),
        "cost": costs.mean(),
        "comparison": compare(costs, baselines, {"naive": naive_costs, "rule": rule_costs}, labels),
    }
    runs = (Assessment(Path(name), RunConfig("vm", "ppo", name), "vm", label, baselines, **figures) for name in names)
    return allocenv.TrainResult(tuple(runs))


def conclusion_for(naive_excess, rule_excess, label=DELAY):
    """Return an agent's text and whether it leads, given how much more the naive method and the rule cost."""
    result = result_for(COSTS, COSTS + rule_excess + NOISE, COSTS + naive_excess, label)
    return str(result), result.verdict == "better"


@pytest.mark.parametrize(
    ("rule_excess", "verdict", "difference", "score"),
    [
        (0.5, "better than", "10.50: a difference of -4.76 % ± 0.14", "2.00 ± 0.03"),
        (0.008, "not clearly different from", "10.01: a difference of -0.08 % ± 0.15", "1.01 ± 0.01"),
        (-1.0, "worse than", "9.000: a difference of +11.11 % ± 0.16", "0.50 ± 0.01"),
    ],
)
def test_the_verdict_follows_the_interval_and_gives_the_difference_in_per_cent(rule_excess, verdict, difference, score):
    text, has_lead = conclusion_for(naive_excess=1.0, rule_excess=rule_excess)

    assert text.splitlines()[:3] == [
        f"On 6 fresh instances, which validation did not use, the agent is {verdict} rule.",
        f"Its objective there is 10.00, against {difference}.",
        f"Its score is {score}. ± is half the 95 % interval.",
    ]
    assert has_lead == (verdict == "better than")


@pytest.mark.parametrize(("rule_cost", "disaster", "usual"), [(10.0, 170.0, 19.0), (-10.0, -1.0, -6.0)])
def test_a_rare_disaster_is_named_although_the_verdict_is_undecided(rule_cost, disaster, usual):
    rule_costs = rule_cost + NOISE
    risky, steady = (
        result_for(np.append(rule_costs[:-1], last), rule_costs, rule_costs + 5) for last in (disaster, usual)
    )

    assert risky.verdict == "undecided"
    assert f"on its worst instance, instance-5, agent has {disaster}" in str(risky)
    assert "worst instance" not in str(steady)


def test_an_evaluation_names_a_rare_disaster_too():
    def risky(state, view):
        return fastest(state, view) * (-1 if len(state.waits) == 2 else 1)

    instances = {f"{n_jobs} jobs": np.tile([1.0, 100.0], (n_jobs, 1)) for n_jobs in range(2, 9)}

    table = str(
        allocenv.evaluate(
            with_rules(Machines, fastest=fastest, risky=risky)(), against="fastest,risky", instances=instances
        )
    )

    assert "Caution: on its worst instance, 2 jobs, risky has 200.0, and fastest 2.000." in table
    assert "For a score, add random to --against." in table


def test_a_difference_that_decides_never_reads_as_zero_and_rounding_decides_nothing():
    assert "+0.002 % ± 0.000" in str(result_for(COSTS + 2e-4, COSTS, COSTS + 1))
    assert "score is 0.9998" in str(result_for(COSTS + 2e-4, COSTS, COSTS + 1))
    assert result_for(np.nextafter(1e6 * COSTS, np.inf), 1e6 * COSTS, 2e6 * COSTS).verdict == "undecided"


@pytest.mark.slow
def test_a_rule_near_the_optimum_is_named_at_the_start_and_no_more_steps_are_advised(cli):
    options = ("--steps", 1, "--set", "n_jobs=5", "--set", "train.figures=false")

    _, _, err = cli("train", "allocenv.examples.tardiness:Tardiness/two_stage", *options)

    assert err.index("is proven to be") < err.index("agent at step 0")
    assert "within 1 % of the proven optimum" in err
    assert "More --steps" not in err
    assert "other learner" not in err


@pytest.mark.parametrize(
    ("costs", "beginning"),
    [
        (COSTS - 1, None),
        (COSTS - 0.005, None),
        (COSTS + 0.005, "Use rule for now"),
        (COSTS + 1, "Use rule for now"),
        (np.append(COSTS[1:] - 1, np.inf), "Do not use the agent yet"),
    ],
)
def test_an_agent_is_not_recommended_if_it_is_invalid_or_behind(costs, beginning):
    lines = str(result_for(costs, COSTS + NOISE, COSTS + 5)).splitlines()

    advice = [line.partition(",")[0] for line in lines if line.startswith(("Use ", "Do not use "))]

    assert advice == ([beginning] if beginning else [])


@pytest.mark.parametrize(
    ("agent_cost", "rule_cost", "objectives"),
    [
        (12_345.678, 1.25, ["12345.678", "1.250"]),
        (1.25, 12_345.678, ["1.250", "12345.678"]),
        (250, 0, ["250.0", "0.0"]),
    ],
)
def test_neither_the_agent_nor_the_rule_loses_its_digits_beside_the_other(agent_cost, rule_cost, objectives):
    result = result_for(agent_cost + NOISE, np.full(N_INSTANCES, rule_cost), COSTS * np.inf, names=["agent", "rival"])

    assert re.findall(r"(?m)^ +(?:agent|rule \(best rule\)) +([\d.]+)", str(result)) == objectives


def test_the_difference_has_the_sign_of_the_objective():
    text, _ = conclusion_for(naive_excess=1.0, rule_excess=0.5, label=ObjectiveLabel("gain", higher_is_better=True))

    assert "better than rule.\nIts objective there is -10.00, against -10.50: a difference of +4.76 % ± 0.14." in text


def test_there_is_no_score_if_the_rule_is_no_better_than_the_naive_method():
    text, _ = conclusion_for(naive_excess=1.0, rule_excess=1.0)

    assert "better than rule." in text
    assert "The agent has no score" in text


def test_a_win_over_a_rule_that_is_worse_than_the_naive_method_is_not_praised():
    text, has_lead = conclusion_for(naive_excess=-1.0, rule_excess=9.0)

    assert "worse than naive" in text
    assert not has_lead


def test_several_problems_end_with_the_table_that_evaluate_has():
    (vm,) = result_for(COSTS, 2 * COSTS + NOISE, 4 * COSTS).runs
    task = replace(vm, config=RunConfig("task", "ppo", "agent"), problem="task", n_fresh=0, comparison=None)

    lines = [line.split() for line in str(allocenv.TrainResult((vm, task))).splitlines()]

    assert lines[3] == ["vm", "naive", "rule", "agent", "-50.00", "%", "better"]
    assert lines[4][:5] == ["↓", "delay", "40.00", "20.00", "10.00"]
    assert lines[6] == ["↓", "delay", "–", "n", "=", "0"]


@pytest.mark.parametrize(("n_instances", "steps", "n_fresh"), [(None, 1, 20), (None, 10_000, 50), (7, 10**9, 7)])
def test_a_longer_training_gets_more_fresh_instances_unless_their_number_is_set(n_instances, steps, n_fresh):
    validation = Validation(Desk(), n_instances)

    fresh = validation.fresh(steps)

    np.testing.assert_array_equal(
        fresh.instances, Desk().validation_instances(len(validation.instances) + n_fresh)[-n_fresh:]
    )
    assert fresh.labels[0] == f"validation-{len(validation.instances)}"


@pytest.mark.slow
def test_there_is_no_verdict_on_the_instances_that_chose_the_checkpoint(tmp_path):
    overrides = {"source": "tests.support.machines:NAMED", "train.total_steps": 1, "train.figures": False}

    result = allocenv.train(f"{MACHINES}/cma_es", overrides=overrides, out=tmp_path, progress=False)

    assert result.verdict is None
    assert "No verdict: the problem has no validation instances besides" in str(result)


@pytest.mark.slow
def test_a_training_ends_with_the_objective_that_evaluate_finds_on_the_fresh_instances(tmp_path, capsys):
    params = SMALL_PARAMS["budget"]
    train = {"total_steps": 1, "n_envs": 8, "n_eval_episodes": N_INSTANCES, "figures": False}
    overrides = {"params": params, "train_params.offered": 4, "train": train, "agent_params.batch_size": 256}
    run = allocenv.train("budget", overrides=overrides, out=tmp_path)
    verdict_line, objective_line, *_ = str(run).splitlines()
    assert capsys.readouterr().err.endswith(f"{run!s}\n")

    fresh_instances = allocenv.make_problem("budget", **params).validation_instances(2 * N_INSTANCES)[N_INSTANCES:]
    results = allocenv.evaluate("budget", {"mine": run}, against=[], instances=fresh_instances, **params)

    value = 0.0 - np.mean([row.objective for row in results.rows])
    assert verdict_line.startswith("On 6 fresh instances")
    assert objective_line.startswith(f"Its objective there is {value:#.4g}, ")
