"""Variants, instances and a rule as a user would write them. `vm.Changed` is a variant of `vm`, and so on."""

from dataclasses import dataclass
from types import SimpleNamespace

import numpy as np

import allocenv
from tests.support.training import SMALL_PARAMS

STEP_PRICE = 0.25


class Changes:
    """Every hook, in a form that suits every problem."""

    def shape_reward(self, step):
        gain = step.metrics["objective"] - step.next_metrics["objective"]
        return step.reward - STEP_PRICE + gain + step.obs["slots"][step.slot, 0] + step.next_obs["context"][0]

    def extra_slot_features(self, obs, state):
        return {"doubled": 2 * obs["slots"][:, 0], "legal": obs["slot_mask"]}

    def extra_bin_features(self, obs, state):
        return {"negated": -obs["bins"][:, 0]}

    def extra_context_features(self, obs, state):
        return {"bins": state["alloc.n_bins"] / 8}

    def extra_placement_features(self, obs, state):
        return {"shifted": obs["placements"][:, 0] + obs["chosen"]}


def attribute_of(name):
    """Return the name under which this module has a problem's definitions."""
    return name.replace("/", "_")


def of(name):
    """Return a problem's definitions."""
    return globals()[attribute_of(name)]


def path_of(name):
    """Return the `module:name` of a problem's definitions."""
    return f"{__name__}:{attribute_of(name)}"


def _definitions(name):
    def subclass(class_name, *mixins):
        members = {"__module__": __name__, "__qualname__": f"{attribute_of(name)}.{class_name}"}
        return type(class_name, (*mixins, allocenv.PROBLEMS[name]), members)

    problem = allocenv.make_problem(name, **SMALL_PARAMS[name])
    return SimpleNamespace(
        Same=subclass("Same"), Changed=subclass("Changed", Changes), generate=problem.sample_instance
    )


globals().update({attribute_of(name): _definitions(name) for name in allocenv.PROBLEMS})


@dataclass(frozen=True)
class Priced(allocenv.PROBLEMS["vm"]):
    max_moves: int = 3
    price: float = 1.0

    def shape_reward(self, step):
        return step.reward - self.price


def small_cluster(rng):
    return allocenv.make_problem("vm", n_pms=4).sample_instance(rng)


CLUSTERS = [small_cluster(np.random.default_rng(seed)) for seed in range(3)]


def first_legal(obs):
    return obs["action_mask"].argmax()
