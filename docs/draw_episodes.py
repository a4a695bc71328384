"""Draw the pretrained agents at work, for the pages: `python docs/draw_episodes.py`."""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import gymnasium as gym
from PIL import Image

import allocenv
from allocenv.utils.display.plotting import to_gif
from allocenv.utils.files.io import write_atomically

PICTURES = Path(__file__).parent / "pictures"
N_COLOURS = 128
FRAME_MILLISECONDS = 1500

# The agent, the problem's parameters, the seed and the number of decisions.
SMALL_CLUSTER = {"source": "roomy", "n_pms": 8, "max_moves": 10}
CLUSTER_SEED = 19
N_ANIMATED_MOVES = 6
SCENES = {
    "vm": ("vm_two_stage", SMALL_CLUSTER, CLUSTER_SEED, 2),
    "storage": ("storage_two_stage", {}, 2, 560),
    "task": ("task_two_stage", {}, 1, 12),
    "missions": ("missions_two_stage", {"preset": "heteromrta"}, 1, 15),
    "budget": ("budget_two_stage", {}, 1, 877),
    "budget/rounds": ("budget_rounds", {}, 1, 4000),
    "voting": ("voting_two_stage", {}, 2, 97),
}


def play(problem: str, agent_name: str, params: dict, seed: int) -> Iterator[gym.Env]:
    """Yield the environment at the start of an episode, and after each of the agent's decisions."""
    agent = allocenv.load(agent_name)
    env = allocenv.make(problem, render_mode="rgb_array", graph=agent.graph, **params)
    obs, _ = env.reset(seed=seed)
    first_stage = obs["stage"].item()
    yield env

    terminated = truncated = False
    while not (terminated or truncated):
        action, _ = agent.predict(obs)
        obs, _, terminated, truncated, _ = env.step(action)
        if obs["stage"].item() == first_stage:  # otherwise, only half of a decision has been made
            yield env


def main() -> None:
    for problem, (agent_name, params, seed, n_decisions) in SCENES.items():
        env = next(islice(play(problem, agent_name, params, seed), n_decisions, None))
        picture = Image.fromarray(env.render()).quantize(N_COLOURS)
        picture.save(PICTURES / f"episode_{problem.replace('/', '_')}.png", optimize=True)

    episode = play("vm", "vm_two_stage", SMALL_CLUSTER, CLUSTER_SEED)
    frames = [env.render() for env in islice(episode, 1 + N_ANIMATED_MOVES)]
    write_atomically(PICTURES / "agent_at_work.gif", to_gif(frames, FRAME_MILLISECONDS))


if __name__ == "__main__":
    main()
