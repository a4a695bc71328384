"""`check_problem` names the method at fault for each usual mistake, and accepts correct problems."""

import random
from typing import NamedTuple

import numpy as np
import pytest

import allocenv
from allocenv import Problem, Sizes, UserError, check_problem
from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.checker.global_rng import temporary_global_rngs
from allocenv.checker.play import Play
from tests.data.cases.rl.knap import Knap
from tests.support.machines import Machines
from tests.support.toy_problem import Toy

MODULE_RNG = np.random.default_rng(0)


def with_members(base=Knap, **members):
    return type("Faulty", (base,), members)()


def after(method, change, base=Knap):
    """Return a problem whose method is followed by `change`, which gets the same arguments."""

    def changed_method(self, *arguments):
        result = getattr(base, method)(self, *arguments)
        change(*arguments)
        return result

    return with_members(base, **{method: changed_method})


def running(method, statement, base=Knap):
    """Return a problem whose method ends with one more statement."""
    parameters = {
        "reset_row": "state row instance",
        "act": "state row slot placement",
        "cost": "state row",
        "is_over": "state row",
        "observe": "state out lo hi",
        "step": "state actions out lo hi",
    }.get(method, "state slots out lo hi")
    code = compile(statement, statement, "exec")

    def change(*arguments):
        exec(code, globals(), dict(zip(parameters.split(), arguments, strict=True)))

    return after(method, change, base)


def with_state(**arrays):
    """Return a knapsack problem with other arrays, each given as a function of the usual state."""

    def allocate_state(self, n_rows):
        state = Knap.allocate_state(self, n_rows)
        return state._replace(**{name: make(state) for name, make in arrays.items()})

    return with_members(allocate_state=allocate_state)


class LateState(NamedTuple):
    weight: np.ndarray
    value: np.ndarray
    packed: np.ndarray
    room: np.ndarray
    steps: np.ndarray
    is_full: np.ndarray


class ForgetsLateArray(Knap):
    """Only the last step changes `is_full`."""

    def allocate_state(self, n_rows):
        return LateState(*super().allocate_state(n_rows), np.zeros(n_rows, bool))

    def act(self, state, row, slot, placement):
        super().act(state, row, slot, placement)
        state.is_full[row] |= self.is_over(state, row)


class ReadsOldScratch(ForgetsLateArray):
    scratch_fields = ("is_full",)

    def cost(self, state, row):
        return super().cost(state, row) - state.is_full[row]


class WritesFlagOnlyIfSet(Toy):
    def step(self, state, actions, out, lo, hi):
        was_terminated = out.terminated.copy()
        super().step(state, actions, out, lo, hi)
        out.terminated[:] |= was_terminated


class Secretary(Problem):
    """Take or pass each offer. `steps` is the index of the offer, so passing changes nothing else."""

    State = NamedTuple("State", [("taken", np.ndarray), ("steps", np.ndarray)])  # noqa: UP014
    sizes = Sizes(1, 2, 1, slot_features=1, bin_features=1, context=0)
    max_steps = 9

    def sample_instance(self, rng):
        return rng.integers(9)

    def allocate_state(self, n_rows):
        return self.State(np.zeros(n_rows, int), np.zeros(n_rows, int))

    def reset_row(self, state, row, instance):
        state.taken[row] = float(instance)
        state.steps[row] = 0

    def placement_mask(self, state, slots, out, lo, hi):
        out[lo:hi] = True

    def observe(self, state, out, lo, hi):
        out.slot_mask[lo:hi] = True

    def act(self, state, row, slot, placement):
        state.taken[row] += placement

    def is_over(self, state, row):
        return state.steps[row] == 4

    def cost(self, state, row):
        return -state.taken[row]


def forget_steps(self, state, row, instance):
    steps = state.steps[row]
    Knap.reset_row(self, state, row, instance)
    state.steps[row] = steps


def forget_last_bag(self, state, row, instance):
    room = state.room[row, -1]
    Knap.reset_row(self, state, row, instance)
    state.room[row, -1] = room


def mask_of_first_slot(self, state, slots, out, lo, hi):
    Knap.placement_mask(self, state, np.full_like(slots, slots[0]), out, lo, hi)


def act_unless_last_bag(self, state, row, slot, placement):
    if placement < 2:
        Knap.act(self, state, row, slot, placement)


# Each mistake, with the start of its message
MISTAKES = [
    # The definition
    (with_members(sizes=lambda self: None), "sizes: it is a method"),
    (with_members(sizes=Knap().sizes._replace(variants=0)), "sizes: `variants` is 0"),
    (with_members(max_steps=16.0), "max_steps: it is 16.0"),
    (with_members(is_over=Problem.is_over), "is_over: it is not defined"),
    (with_members(allocate_state=lambda self, n_rows: {}), "allocate_state: the state is of type dict"),
    (with_state(steps=lambda state: 0), "allocate_state: `steps` is of type int"),
    (with_state(room=lambda state: np.ones(3)), "allocate_state: `room` has the shape (3,)"),
    (with_state(value=lambda state: state.weight), "allocate_state: `weight` and `value` share"),
    (with_state(room=lambda state: state.room.astype(int)), "allocate_state: `room` holds integers"),
    # Resets
    (ForgetsLateArray(), "reset_row: it leaves values of the previous episode in `is_full`"),
    (ReadsOldScratch(), "cost: the same episode gives different values"),
    (with_members(reset_row=forget_last_bag), "reset_row: it leaves values of the previous episode in `room`"),
    (with_members(reset_row=forget_steps), "reset_row: `steps` is"),
    (running("reset_row", "state.room[:] = 1.0"), "reset_row: it changes `room` in the rows of other"),
    (running("reset_row", "instance *= 0.9"), "reset_row: two calls with the same instance"),
    # Masks
    (running("observe", "out.slot_mask[lo:hi, 3] = False"), "placement_mask: it allows a placement of slot 3"),
    (with_members(placement_mask=mask_of_first_slot), "placement_mask: the same episode"),
    (with_members(placement_mask=lambda *_: np.ones(3, bool)), "placement_mask: it returns an array"),
    (with_members(act=act_unless_last_bag), "act: it changes nothing"),
    (running("step", "out.illegal[lo:hi] = False", Toy), "step: it accepts the action"),
    (running("step", "out.illegal[lo:hi] |= actions[lo:hi, 1] == 1", Toy), "step: it refuses the action"),
    (with_members(may_stop=True, noop_action=(0, 3)), "noop_action: the action (0, 3) is illegal"),
    # The end of an episode
    (with_members(is_over=lambda self, state, row: state.packed[row].all()), "is_over: the episode goes on"),
    (with_members(is_over=lambda self, state, row: True), "is_over: it is true at the start"),
    (with_members(is_over=lambda self, state, row: state.packed[row]), "is_over: it returns an array"),
    (with_members(max_steps=5), "max_steps: an episode is cut off after 5"),
    (with_members(Toy, max_steps=1), "step: an episode goes on after `max_steps`"),
    (running("act", "state.steps[row] += 1"), "act: it changes `steps`"),
    (WritesFlagOnlyIfSet(), "step: it leaves `terminated`"),
    # Numbers
    (running("observe", "out.bins[lo:hi][state.steps[lo:hi] > 6] = np.inf"), "observe: it writes inf in `bins[:, 0]`"),
    (running("observe", "out.slot_bin[lo:hi] = 3"), "observe: `slot_bin` holds 3"),
    (running("placement_features", "out[lo:hi] = np.nan"), "placement_features: it writes NaN in `placements[:, 0]`"),
    (running("step", "out.rewards[lo:hi] = np.nan", Toy), "step: it makes a reward nan"),
    (with_members(cost=lambda self, state, row: np.inf), "cost: it returns inf"),
    (with_members(cost=lambda self, state, row: None), "cost: it returns None"),
    (with_members(metrics=lambda self, state, row: {"room": state.room[row]}), "metrics: `room` is an array"),
    # Side effects, and other rows
    (running("observe", "state.room[lo:hi].sort()"), "observe: it changes `room`"),
    (running("cost", "state.value[row, state.packed[row]] = 1"), "cost: it changes `value`"),
    (running("observe", "out.context[:] = 1"), "observe: called with lo=1 and hi=3, it writes other rows"),
    (running("observe", "out.context[lo:hi] = state.room[lo, 0]"), "observe: the same episode"),
    (running("act", "state.packed[:, slot] = True"), "act: it changes `packed` in the rows of other"),
    # Randomness
    (after("sample_instance", lambda rng: np.random.rand()), "sample_instance: it uses the global"),  # noqa: NPY002
    (running("act", "random.random()"), "act: it uses the global generator of the module `random`"),
    (running("act", "state.room[row] *= MODULE_RNG.uniform(0.9, 1)"), "act: the same episode"),
    (running("observe", "out.context[lo:hi] = MODULE_RNG.random()"), "observe: the same episode"),
    (
        with_members(sample_instance=lambda self, rng: Knap.sample_instance(self, MODULE_RNG)),
        "sample_instance: two generators with the same seed",
    ),
]

NOTES = [
    (running("step", "out.rewards[lo:hi] *= -1"), "step: the sum of an episode's rewards does not follow"),
    (with_members(cost=lambda self, state, row: 0.0), "cost: it is the same"),
    (
        with_members(sample_instance=lambda self, rng: Knap.sample_instance(self, np.random.default_rng(0))),
        "sample_instance: it returns the same instance",
    ),
]


@pytest.mark.parametrize(("problem", "message"), MISTAKES, ids=[message for _, message in MISTAKES])
def test_a_mistake_is_blamed_on_its_method(problem, message):
    with pytest.raises(UserError) as error:
        check_problem(problem, episodes=12)

    assert str(error.value).startswith(f"{type(problem).__name__}.{message}")


@pytest.mark.parametrize(("problem", "message"), NOTES, ids=[message for _, message in NOTES])
def test_what_is_allowed_but_doubtful_gets_a_note(problem, message):
    (note,) = check_problem(problem, episodes=6)

    assert note.startswith(f"Faulty.{message}")


@pytest.mark.parametrize("problem", [Knap(), Secretary(), with_members(ForgetsLateArray, scratch_fields=("is_full",))])
def test_a_correct_problem_passes_without_a_note(problem):
    assert check_problem(problem, episodes=6) == []


def test_rewards_may_have_their_own_scale_on_each_instance():
    def step(self, state, actions, out, lo, hi):
        Knap.step(self, state, actions, out, lo, hi)
        out.rewards[lo:hi] /= state.value[lo:hi, 0] ** 3

    assert check_problem(with_members(step=step), episodes=6) == []


def test_a_late_mistake_is_found_in_an_episode_too_long_to_check_in_full():
    with temporary_global_rngs(), pytest.raises(UserError, match=r"reset_row: it leaves .* `is_full`"):
        Play(ForgetsLateArray()).check_last_state(deadline=np.inf)


def test_a_broken_invariant_is_blamed_on_the_dynamics():
    def check(self, state, row):
        if state.packed[row].any():
            raise ValueError("A bag has burst.")

    with pytest.raises(UserError, match=r"Faulty\.act: after legal actions, `check` says: A bag has burst\. Let"):
        check_problem(with_members(check=check))


def test_an_exception_at_the_end_of_an_episode_keeps_its_traceback():
    def observe(self, state, out, lo, hi):
        Knap.observe(self, state, out, lo, hi)
        out.context[lo:hi, 0] = [state.value[row, out.slot_mask[row]].max() for row in range(lo, hi)]

    with pytest.raises(ValueError, match="zero-size array") as error:
        check_problem(with_members(observe=observe))

    assert "observe" in [entry.name for entry in error.traceback]
    assert not isinstance(error.value, UserError)


def test_the_global_generators_are_left_as_they_were():
    def draws():
        return random.random(), np.random.normal()  # noqa: NPY002

    draws()  # NumPy keeps a second normal number for the next call
    with preserve_rng_state():
        expected = draws()

    with pytest.raises(UserError):
        check_problem(running("cost", "random.random(), np.random.rand()"))

    assert draws() == expected


class Recorded(allocenv.EpisodeProblem):
    start = Machines.start
    decide = Machines.decide

    def view(self, state):
        return Machines().view(state)


def test_a_class_with_recorded_data_needs_no_generator():
    allocenv.check_problem(Recorded(source=Machines().validation_instances(3)), episodes=2)

    with pytest.raises(allocenv.UserError, match=r"does not define sample_instance.*recorded data as the source"):
        allocenv.check_problem(Recorded())
