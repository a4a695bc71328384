"""The pictures in TensorBoard: the agent's episode on the first validation instance, and the best rule's."""

from allocenv.agents.nn.random_state import preserve_rng_state
from allocenv.agents.training.baselines import play_rule
from allocenv.agents.training.validation import Validation
from allocenv.core import Array, Problem
from allocenv.core.instances.instance_sets import VALIDATION
from allocenv.core.solving.replay import states_along
from allocenv.core.solving.rollout import PlayedEpisode
from allocenv.core.solving.solver import Solution
from allocenv.problems.origins import origin_of
from allocenv.utils.display.plotting import name_figure, to_pixels


def draw_agent(validation: Validation, episode: PlayedEpisode, name: str, decisions: int) -> Array | None:
    """Return the picture of the first episode of a validation."""
    title = f"The agent {name}, after {decisions:,} decisions"
    with preserve_rng_state():
        return _draw(validation, validation.problem, episode, title)


def draw_rule(validation: Validation, name: str) -> Array | None:
    """Return the picture of the best rule's episode on the same instance."""
    with preserve_rng_state():
        problem, solution = play_rule(validation, name)
        return _draw(validation, problem, solution, f"The best heuristic, {name}")


def _draw(validation: Validation, problem: Problem, episode: PlayedEpisode | Solution, title: str) -> Array | None:
    """Return the end of an episode as an image, [height, width, 3]; None if only its objective is known."""
    measurement = episode.measurement
    if measurement is None or len(episode.actions) > 0:
        *_, state = states_along(problem, validation.instances[0], episode.actions)
        figure = problem.render_figure(state, 0)
    elif measurement.moments is not None:
        *_, last_moment = measurement.moments()
        figure = last_moment.draw()
    else:
        return None

    name_figure(figure, f"{title}; {origin_of(validation.given_problem, VALIDATION)}")
    return to_pixels(figure)
