"""RLlib environments for your own experiments. They need `pip install ".[ray]"`.

    from allocenv.wrappers import rllib

    rllib.register()
    config = (
        PPOConfig()
        .environment("allocenv/storage", env_config={"source": "like_prxy_1"})  # problem parameters
        .env_runners(
            num_env_runners=2,
            num_envs_per_env_runner=64,
            gym_env_vectorize_mode="vector_entry_point",
            env_to_module_connector=lambda env, spaces, device: FlattenObservations(),
        )
    )

With `vector_entry_point`, a runner steps its environments as one batch. `allocenv/<problem>-two-step` takes the slot
and the placement in two steps, for algorithms with Discrete actions such as DQN; it is not vectorised.

To train this package's agents, use `allocenv train CONFIG --engine ray`: it is faster, and uses the action masks.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

from ray.tune.registry import register_env

from allocenv.problems.registry import REGISTRY
from allocenv.wrappers.single import AllocEnv, make
from allocenv.wrappers.vector import AllocVectorEnv, make_vec


def register() -> list[str]:
    """Register every problem with RLlib, in this process and on its workers. Return the environments' names."""
    creators: dict[str, object] = {}
    for problem_name in REGISTRY:
        creators[f"allocenv/{problem_name}"] = partial(_create_env, problem_name)
        creators[f"allocenv/{problem_name}-two-step"] = partial(_create_two_step_env, problem_name)

    for env_name, creator in creators.items():
        register_env(env_name, creator)
    return list(creators)


def _create_env(problem_name: str, env_config: Mapping[str, Any]) -> AllocEnv | AllocVectorEnv:
    """Create a vector environment if RLlib passes `num_envs`, and a single environment otherwise."""
    params = dict(env_config)
    params.setdefault("two_step", False)  # RLlib's vector runners need one step for each action

    num_envs = params.pop("num_envs", None)
    if num_envs is None:
        return make(problem_name, **params)
    return make_vec(problem_name, num_envs, **params)


def _create_two_step_env(problem_name: str, env_config: Mapping[str, Any]) -> AllocEnv:
    return make(problem_name, **env_config)
