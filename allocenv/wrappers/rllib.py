"""RLlib environments for custom experiments; needs `pip install '.[ray]'`.

    import allocenv.wrappers.rllib
    allocenv.wrappers.rllib.register()
    config = (
        PPOConfig()
        .environment("allocenv/storage", env_config={"source": "prxy_1"})  # parameters of the problem
        .env_runners(
            num_env_runners=2, num_envs_per_env_runner=64, gym_env_vectorize_mode="vector_entry_point",
            env_to_module_connector=lambda env, spaces, device: FlattenObservations(),
        )
    )

`vector_entry_point` steps a runner's environments as one batch. `allocenv/<problem>-two-step` takes the slot and the
placement in two steps, for algorithms with Discrete actions such as DQN; it is not vectorised.
`allocenv train CONFIG --engine ray` is faster and keeps the action masks: it trains the agents of this package.
"""

from functools import partial
from typing import Any

from ray.tune.registry import register_env

from allocenv.problems.registry import REGISTRY
from allocenv.wrappers.single import make, make_two_step
from allocenv.wrappers.vector import make_vec


def register() -> list[str]:
    """Register every problem with RLlib, in this process and on its workers; return the names."""
    names = []
    for problem in REGISTRY:
        for name, create in ((problem, _create), (f"{problem}-two-step", _create_two_step)):
            register_env(f"allocenv/{name}", partial(create, problem))
            names.append(f"allocenv/{name}")
    return names


def _create(problem: str, context: Any) -> Any:
    """Create a vector environment if RLlib passes `num_envs`, else a single environment."""
    params = dict(context)
    count = params.pop("num_envs", None)
    params.setdefault("two_step", False)  # as the Gymnasium id of the same name
    return make(problem, **params) if count is None else make_vec(problem, count, **params)


def _create_two_step(problem: str, context: Any) -> Any:
    return make_two_step(problem, **dict(context))
