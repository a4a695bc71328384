"""`check`, `train` and `evaluate` all find a user's view or rule that reads the future, however late it begins."""

from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest

import allocenv
from allocenv.agents.files.runs import find_runs
from allocenv.agents.training.run_dir import read_baselines, read_summary
from allocenv.checker.leakage import READS_THE_FUTURE
from tests.support.sales_desk import Desk, optimal, peek, with_rules

BRIEF = ("--steps", 1, "--set", "train.n_eval_episodes=4", "--set", "train.figures=false")


class Cheated(Desk):
    pass


class Unchanging(Desk):
    def resample_future(self, prices, rng, day):
        return prices.astype(np.longdouble)


allocenv.register(allocenv.ProblemSpec(Cheated, rules={"optimal": optimal, "peek": peek, "oracle_peek": peek}))


def peeking_between(first_step, last_step):
    return lambda day, view: (peek if first_step <= day.now < last_step else optimal)(day, view)


def test_check_names_the_rule():
    with pytest.raises(allocenv.UserError, match=r"^peek reads the future: .* or name it oracle_peek\.$"):
        allocenv.check_problem(Cheated(), episodes=2)


@pytest.mark.slow
def test_train_judges_by_neither_that_rule_nor_an_oracle(cli, caplog):
    _, _, err = cli("train", f"{__name__}:Cheated/cma_es", *BRIEF)

    assert "Warning: peek reads the future" in caplog.text
    assert "vs. optimal" in err
    assert "peek (NOT RANKED)" in err

    (run,) = find_runs(Path("runs"))
    assert read_summary(run).heuristic == "optimal"
    assert "peek" not in read_baselines(run)


@pytest.mark.slow
@pytest.mark.parametrize(("n_steps", "first_step", "last_step"), [(300, 204, 300), (300, 120, 160), (1000, 900, 1000)])
def test_a_rule_that_peeks_in_a_part_of_a_long_episode_is_not_ranked(n_steps, first_step, last_step):
    problem_class = with_rules(Desk, optimal=optimal, sly=peeking_between(first_step, last_step))

    assert allocenv.evaluate(problem_class(n_steps=n_steps), limit=2).warnings == {"sly": READS_THE_FUTURE}


@pytest.mark.slow
def test_a_solver_that_peeks_late_is_not_ranked(monkeypatch):
    monkeypatch.setattr("allocenv.checker.leakage.ROUNDS_SECONDS", np.inf)  # so that no test depends on a time

    def solve(problem, prices, options):
        day, plan = problem.start(prices), []
        while day.now < len(prices):
            plan.append(peeking_between(200, 300)(day, None))
            problem.decide(day, *plan[-1])
        return allocenv.Solution(plan, -day.revenue)

    problem_class = type("Solved", (Desk,), {})
    solvers = {"sly": allocenv.SolverSpec(solve, "quick")}
    allocenv.register(allocenv.ProblemSpec(problem_class, solvers=lambda problem: solvers))

    assert allocenv.evaluate(problem_class(n_steps=300), limit=2).warnings == {"sly": READS_THE_FUTURE}


def test_a_rule_that_reads_what_decide_has_copied_from_the_future_is_not_ranked():
    class Copying(Desk):
        def decide(self, day, item, sells):
            super().decide(day, item, sells)
            day.forecast = float(day.prices[min(day.now + 1, len(day.prices) - 1)]) if day.now > 25 else 0.0

    def copier(day, view):
        return 0, int(day.stock > 0 and day.prices[day.now] > day.forecast)

    assert allocenv.evaluate(Copying(), against=[copier], limit=2).warnings == {"copier": READS_THE_FUTURE}


def test_an_honest_rule_with_a_memory_is_not_accused():
    seen_prices = []

    def above_the_mean(day, view):
        del seen_prices[day.now :]
        seen_prices.append(day.prices[day.now])
        return 0, int(day.stock > 0 and seen_prices[-1] >= np.mean(seen_prices))

    assert allocenv.evaluate(Desk(), against=[above_the_mean], limit=2).warnings == {}


@pytest.mark.slow
def test_a_view_that_peeks_late_in_a_long_episode_is_refused():
    @dataclass(frozen=True)
    class Hinting(Desk):
        def view(self, day):
            return replace(super().view(day), context={"hint": day.prices[-1] * (400 <= day.now < 440)})

    with pytest.raises(allocenv.UserError, match=r"context\['hint'\] at step 400 changes"):
        allocenv.evaluate(Hinting(n_steps=500), limit=2)


@pytest.mark.slow
def test_a_future_that_does_not_change_counts_as_no_check(cli, caplog):
    cli("train", f"{__name__}:Unchanging/cma_es", *BRIEF)

    (note,) = allocenv.check_problem(Unchanging(), episodes=2)
    assert "nothing has checked" in note
    assert note in caplog.text
    assert f"Caution: {note}" in " ".join(str(allocenv.evaluate(Unchanging(), limit=2)).split())


def test_a_future_that_overwrites_the_instance_is_refused():
    class Overwriting(Desk):
        def resample_future(self, prices, rng, day):
            rng.shuffle(prices[day.now + 1 :])
            return prices

    with pytest.raises(allocenv.UserError, match="resample_future: it changes the instance"):
        allocenv.evaluate(Overwriting(), limit=2)


def test_check_keeps_its_time_on_a_slow_problem_and_says_what_it_has_left_out(monkeypatch, capsys):
    decisions = []
    monkeypatch.setattr("time.process_time", lambda: 0.02 * len(decisions))

    class Slow(Desk):
        def decide(self, day, item, sells):
            decisions.append(sells)
            super().decide(day, item, sells)

    notes = allocenv.check_problem(with_rules(Slow, optimal=optimal)(n_steps=100), progress=True)

    assert len(decisions) < 2_500  # the limit stands for 1,500, and the whole check takes over 20,000
    assert "too few to finish checking" in notes[-1]
    assert "Checking the rules." in capsys.readouterr().out
