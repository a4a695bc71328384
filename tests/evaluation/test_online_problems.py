"""A table of a problem with a hidden future is honest: it finds who looks ahead, and accuses nobody else."""

import re
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
import pytest

import allocenv
from allocenv import EpisodeProblem, View
from allocenv.checker.leakage import READS_THE_FUTURE
from allocenv.utils.notes import Note, Weight
from tests.support.paths import DOCS

N_VISITORS = 20


@dataclass
class Visits:
    chance: np.ndarray  # [visitors, adverts]  known once a visitor has come
    luck: np.ndarray  # [visitors, adverts]  never known
    visitor: int = 0
    clicks: float = 0.0


@dataclass(frozen=True)
class Adverts(EpisodeProblem):
    """Show each visitor one of three adverts. From the step `shows_luck_from`, the view leaks."""

    shows_luck_from: int = N_VISITORS

    maximises = "clicks"

    def sample_instance(self, rng):
        return rng.uniform(0.1, 0.5, (N_VISITORS, 3)), rng.random((N_VISITORS, 3))

    def start(self, instance):
        return Visits(*instance)

    def decide(self, state, item, advert):
        state.clicks += float(state.luck[state.visitor, advert] < state.chance[state.visitor, advert])
        state.visitor += 1

    def view(self, state):
        visitor = min(state.visitor, N_VISITORS - 1)
        hint = (state.luck if visitor >= self.shows_luck_from else state.chance)[visitor]
        legal = np.full((1, 3), state.visitor < N_VISITORS)
        return View(legal=legal, cost=-state.clicks, pairs={"chance": state.chance[visitor][None], "hint": hint[None]})


class HiddenAtTheStart(Adverts):
    def resample_future(self, instance, rng):
        chance, luck = self.sample_instance(rng)
        chance[0] = instance[0][0]
        return chance, luck


class HiddenAtEachStep(Adverts):
    def resample_future(self, instance, rng, state):
        chance, luck = self.sample_instance(rng)
        chance[: state.visitor + 1] = instance[0][: state.visitor + 1]
        luck[: state.visitor] = instance[1][: state.visitor]
        return chance, luck


def likeliest(state, view):
    return view.pairs["chance"]


def peeks_late(state, view):
    return -state.luck[state.visitor][None] if state.visitor >= 10 else view.pairs["chance"]


def test_whatever_tries_a_decision_is_an_oracle_and_never_the_best_rule():
    results = allocenv.evaluate(Adverts(), against=["main,oracle_greedy", likeliest], limit=4)

    assert results.kinds["oracle_greedy"] == "oracle"
    assert "oracle_greedy" not in results.rules
    assert allocenv.evaluate(Adverts(), limit=2).methods == ["random", "first_fit"]
    with pytest.raises(allocenv.UserError, match="Ask for oracle_greedy"):
        allocenv.evaluate(Adverts(), against="greedy")


def test_a_users_search_is_an_oracle():
    def search(problem, instance, options):
        chance, luck = instance
        return allocenv.Solution(np.column_stack([[0] * N_VISITORS, (chance - luck).argmax(axis=1)]), -N_VISITORS)

    problem_class = type("Searched", (HiddenAtTheStart,), {})
    solvers = {"search": allocenv.SolverSpec(search, "anytime")}
    allocenv.register(allocenv.ProblemSpec(problem_class, solvers=lambda problem: solvers))

    results = allocenv.evaluate(problem_class(), limit=2)

    assert (results.kinds["search"], results.warnings) == ("oracle", {})


def test_without_a_state_only_the_start_is_checked_and_a_caution_says_so():
    def peeks_at_once(state, view):
        return -state.luck[state.visitor][None]

    results = allocenv.evaluate(HiddenAtTheStart(), against=[likeliest, peeks_at_once, peeks_late], limit=2)

    (note,) = allocenv.check_problem(HiddenAtTheStart(), episodes=4)
    assert results.warnings == {"peeks_at_once": READS_THE_FUTURE}
    assert "after the start of an episode, nothing has checked" in note
    assert Note(note, Weight.CAUTION) in results.notes


def test_the_checks_play_no_instance_that_the_problem_has_not_made():
    made = set()

    class Strict(Adverts):
        def sample_instance(self, rng):
            return self.resample_future(super().sample_instance(rng), rng)

        def resample_future(self, instance, rng):
            luck = rng.random((N_VISITORS, 3))
            made.add(luck.tobytes())
            return instance[0], luck

        def start(self, instance):
            played.add(instance[1].tobytes())
            return super().start(instance)

    played = set()
    assert allocenv.evaluate(Strict(), against=[likeliest], limit=2).warnings == {}
    assert played <= made


def test_only_the_rule_that_looks_ahead_is_accused_however_late_it_begins():
    problem = HiddenAtEachStep()
    results = allocenv.evaluate(problem, against=["random", likeliest, peeks_late], limit=2)

    assert results.warnings == {"peeks_late": READS_THE_FUTURE}
    assert "nothing has checked" not in str(results)
    assert allocenv.check_problem(problem, episodes=4) == []


def test_a_rule_that_fails_on_another_future_does_not_pass_the_check_in_silence():
    problem = HiddenAtEachStep()
    chances = {instance[0].tobytes() for _, instance in problem.instance_set("test")}
    second_visitors = {instance[0][1].tobytes() for _, instance in problem.instance_set("test")}

    def fragile(state, view):
        if state.chance[1].tobytes() in second_visitors and state.chance.tobytes() not in chances:
            raise ZeroDivisionError("a future that was drawn anew after the start")
        return likeliest(state, view)

    with pytest.raises(ZeroDivisionError, match="drawn anew"):
        allocenv.evaluate(problem, against=[fragile], limit=2)


@pytest.mark.parametrize(
    ("problem_class", "step"), [(HiddenAtTheStart, 0), (HiddenAtEachStep, 0), (HiddenAtEachStep, 12)]
)
@pytest.mark.parametrize(
    "command", [partial(allocenv.check_problem, episodes=4), allocenv.evaluate], ids=["check_problem", "evaluate"]
)
def test_a_view_that_shows_the_future_is_refused_by_its_feature(problem_class, step, command):
    with pytest.raises(allocenv.UserError, match=r"view: pairs\['hint'\] at step \d+ changes with `resample_future`"):
        command(problem_class(shows_luck_from=step))


def test_a_table_says_once_that_nothing_was_checked():
    assert str(allocenv.evaluate(Adverts(), limit=2)).count("nothing has checked") == 1


def test_a_declared_bound_gives_the_excess_in_every_format(tmp_path):
    class Bounded(HiddenAtTheStart):
        def view(self, state):
            return replace(super().view(state), cost=-0.75 * state.visitor)

    allocenv.register(allocenv.ProblemSpec(Bounded, lower_bound=lambda problem, instance: -N_VISITORS))
    results = allocenv.evaluate(Bounded(), limit=2)

    assert results.to_pandas().excess.tolist() == [0.25, 0.25]
    assert "25.00%" in str(results)
    assert "25.00%" in results.to_markdown()


@dataclass
class Backlog:
    arrivals: np.ndarray
    waiting: np.ndarray
    step: int = 0


@dataclass(frozen=True)
class Queue(EpisodeProblem):
    """Two jobs arrive for each that is served, so the state and the view grow."""

    declared: int = 0

    def sample_instance(self, rng):
        return rng.random((12, 2))

    def max_size(self, arrivals):
        return (self.declared, 1) if self.declared else None

    def start(self, arrivals):
        return Backlog(arrivals, arrivals[0].copy())

    def decide(self, state, job, place):
        state.step += 1
        state.waiting = np.append(np.delete(state.waiting, job), state.arrivals[state.step])

    def view(self, state):
        legal = np.full((len(state.waiting), 1), state.step < len(state.arrivals) - 1)
        return View(legal=legal, cost=state.waiting.sum(), items={"size": state.waiting})


@pytest.mark.parametrize("declared", [0, 13])
def test_items_may_arrive_during_an_episode(declared):
    problem = Queue(declared)

    assert allocenv.check_problem(problem, episodes=4) == []
    assert problem.sizes.slots == (declared or 2 * 13)
    assert allocenv.evaluate(problem, limit=2).to_pandas().valid.all()


def test_a_larger_instance_gets_room_to_grow():
    assert allocenv.evaluate(Queue(), instances=[np.ones((90, 2))]).to_pandas().objective.tolist() == [91, 91]


def test_growth_beyond_the_declared_size_is_refused():
    with pytest.raises(allocenv.UserError, match=r"needs 6 items, but there is room for 5\. Let `max_size"):
        allocenv.check_problem(Queue(declared=5))


@pytest.mark.long
def test_the_guide_leads_from_a_class_to_a_served_decision(tmp_path, monkeypatch, succeeds, capsys):
    pytest.importorskip("onnxruntime")
    deploying = (DOCS / "how_to" / "load.md").read_text("utf-8").partition("## Deploy a policy")[2]
    pages = (DOCS / "tutorials" / "online.md").read_text("utf-8") + deploying
    problem_code, deciding_code, serving_code = re.findall(r"```python\n(.*?)```", pages, re.S)
    (tmp_path / "hosts.py").write_text(problem_code)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)

    assert allocenv.check_problem("hosts:Hosts", episodes=2) == []
    shorter = ("--steps", 1, "--set", "n_requests=20", "--set", "name=cma_es-seed0")  # the name that the page loads
    succeeds("train", "hosts:Hosts/cma_es", *shorter, "--no-progress")
    succeeds("export", "onnx", "runs/hosts.Hosts/cma_es/cma_es-seed0", "--out", "hosts.onnx")
    exec(deciding_code + serving_code, {})

    live_place, served_place = map(int, capsys.readouterr().out.split())
    assert live_place in (1, 2, 4, 5)
    assert served_place in (1, 2, 3)
