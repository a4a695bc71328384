"""Thin adapters over one `Batch`: Gymnasium (`single`, `vector`), SB3 and PettingZoo; they hold no problem rules.

Here is what all of them share: spaces, which depend only on the sizes of a problem, masks, `info` dictionaries, seeds,
and actions in two steps.

Infos are flat, with NumPy values, so that every tool can stack them: Gymnasium's vector environments make an array of
each key, TorchRL a tensor. A flag is an array of shape (), since Gymnasium would store other NumPy booleans as objects.
"""

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import index
from typing import Any, TypeAlias

import numpy as np
from gymnasium import spaces

from allocenv.core import Array, BoolArray, FloatArray, Instance, IntArray, Observation, Outcome, Problem, Sizes
from allocenv.core.batch import Batch
from allocenv.problems.registry import make_problem

# Features are scaled to about [-1, 1]. The bound is finite because environment checkers reject infinity.
FEATURE_BOUND = 1000.0


def as_problem(problem: str | Problem, params: dict[str, Any]) -> Problem:
    """Return the problem itself, or create the one of this name with these parameters."""
    if isinstance(problem, str):
        return make_problem(problem, **params)
    if params:
        raise ValueError(f"Expected parameters only beside the name of a problem, got {', '.join(params)}.")
    return problem


def observation_space(sizes: Sizes) -> spaces.Dict:
    """Return the space of one instance's observation; with one slot, it also describes that slot's placements."""
    if sizes.slots > 1:
        return state_space(sizes)
    return spaces.Dict({**state_space(sizes), **_choice_spaces(sizes)})


def _choice_spaces(sizes: Sizes) -> dict[str, spaces.Space[Any]]:
    return {
        "placements": features(sizes.placements, sizes.placement_features),
        "action_mask": spaces.MultiBinary(n_choices(sizes)),
    }


def state_space(sizes: Sizes) -> spaces.Dict:
    """Return the space of the arrays of `Observation`, for one instance."""
    return spaces.Dict(
        {
            "slots": features(sizes.slots, sizes.slot_features),
            "bins": features(sizes.bins, sizes.bin_features),
            "context": features(sizes.context),
            "slot_mask": spaces.MultiBinary(sizes.slots),
            "slot_bin": spaces.Box(-1, sizes.bins - 1, (sizes.slots,), np.int32),
        }
    )


def features(*shape: int) -> spaces.Box:
    """Return a space of float32 features."""
    return spaces.Box(-FEATURE_BOUND, FEATURE_BOUND, shape, np.float32)


def action_space(sizes: Sizes) -> spaces.MultiDiscrete | spaces.Discrete:
    """Return the space of pairs (slot, placement), or of placements alone if there is one slot."""
    if sizes.slots == 1:
        return spaces.Discrete(sizes.placements)
    return spaces.MultiDiscrete([sizes.slots, sizes.placements])


def action_masks(batch: Batch, slot_mask: BoolArray) -> BoolArray:
    """Return the masks in sb3-contrib's format: the parts of an action side by side, one row per instance.

    With one slot, the masks are exact: [B, N * V]. For pairs, they are [B, S + N * V]: slots are exact, by slot_mask
    [B, S], but every placement counts as possible, because legality depends on the slot. TwoStepBatch choices are exact.
    """
    sizes = batch.problem.sizes
    if sizes.slots == 1:
        return batch.placement_mask(np.zeros(batch.n, np.int32))
    return np.concatenate([slot_mask, np.ones((batch.n, sizes.placements), np.bool_)], axis=1)


def as_dict(observation: Observation) -> dict[str, Array]:
    """Return the arrays of a batch by name; masks are int8 and share their memory."""
    arrays: dict[str, Array] = observation._asdict()
    arrays["slot_mask"] = observation.slot_mask.view(np.int8)
    return arrays


def from_dict(arrays: Mapping[str, Array]) -> Observation:
    """Return the inverse of `as_dict`, which shares the arrays' memory; further keys are left out."""
    observation = Observation._make(arrays[name] for name in Observation._fields)
    return observation._replace(slot_mask=observation.slot_mask.view(np.bool_))


def one_slot_choices(batch: Batch) -> dict[str, Array]:
    """Return `placements` [B, N * V, P] and `action_mask` [B, N * V] if the problem has one slot, else nothing."""
    if batch.problem.sizes.slots > 1:
        return {}
    slots = np.zeros(batch.n, np.int32)
    return {"placements": batch.placement_features(slots), "action_mask": batch.placement_mask(slots).view(np.int8)}


def is_two_step(problem: Problem, two_step: bool | None = None) -> bool:
    """Return whether slot and placement are chosen in two steps; by default, where exact masks need that."""
    return problem.sizes.slots > 1 if two_step is None else two_step


def row(arrays: dict[str, Array], b: int) -> dict[str, Array]:
    """Return a copy of one instance's arrays from those of a batch."""
    return {name: array[b].copy() for name, array in arrays.items()}


def as_pairs(actions: Any, n: int, sizes: Sizes) -> IntArray:
    """Return actions of `action_space`, one for each of n instances, as fresh pairs (slot, placement): [n, 2]."""
    actions = np.asarray(actions)
    pairs = np.zeros((n, 2), np.int32)
    if sizes.slots > 1:
        _expect_shape(actions, (n, 2))
        pairs[:] = actions
    else:
        _expect_shape(actions, (n,))
        pairs[:, 1] = actions
    return pairs


def _expect_shape(actions: Array, shape: tuple[int, ...]) -> None:
    if actions.shape != shape:
        raise ValueError(f"Expected actions of shape {shape}, got {actions.shape}.")


class _Keys(dict[str, str]):
    """Cache of metric -> key in `info`, which is looked up in every step."""

    def __missing__(self, metric: str) -> str:
        self[metric] = key = f"metrics/{metric}"
        return key


_KEYS = _Keys()


def metric_infos(metrics: Mapping[str, float]) -> dict[str, Any]:
    """Return the metrics of one instance under their keys in `info`: `metrics/objective` and so on, float64."""
    return {_KEYS[metric]: np.float64(value) for metric, value in metrics.items()}


def vector_metric_infos(metrics: Callable[[int], Mapping[str, float]], rows: BoolArray) -> dict[str, Array]:
    """Return the metrics of these rows [B] as the `infos` of a vector environment: arrays [B], and masks `_KEY`."""
    infos: dict[str, Array] = {}
    for b in np.flatnonzero(rows).tolist():
        for key, value in metric_infos(metrics(b)).items():
            infos.setdefault(key, np.zeros(len(rows)))[b] = value
    return infos | {f"_{key}": rows.copy() for key in infos}


Seeds: TypeAlias = int | Sequence[int | None] | Array | None


def row_generators(seeds: Seeds, n: int) -> list[np.random.Generator | None]:
    """Return new generators for n rows; None for a row that keeps its own.

    An int seeds the whole batch: row b draws from `[seed, b]`. A sequence or an array has a seed, or None, for each
    row, which then begins as a single environment with that seed does.

    Raises:
        ValueError: the number of seeds is not n, or a seed is not an integer of at least 0.
    """
    if seeds is None:
        return [None] * n
    whole = whole_seed(seeds)
    if whole is not None:
        return [np.random.default_rng([whole, b]) for b in range(n)]
    each: list[Any] = list(seeds)  # type: ignore[arg-type]
    if len(each) != n:
        raise ValueError(f"Expected one seed a row, {n}, got {len(each)}.")
    return [None if seed is None else np.random.default_rng([checked_seed(seed), 0]) for seed in each]


def whole_seed(seeds: Any) -> int | None:
    """Return the one seed of a whole batch, or None where the rows have their own or there is none."""
    return checked_seed(seeds) if seeds is not None and np.ndim(seeds) == 0 else None


def checked_seed(seed: Any) -> int:
    """Return the seed as an int. Raises ValueError unless it is an integer of at least 0."""
    try:
        whole = index(seed)
    except TypeError:
        whole = -1
    if whole < 0:
        raise ValueError(f"Expected a seed that is a whole number from 0 on, got {seed!r}.")
    return whole


NOTHING = -1  # in `chosen`: no slot yet, or one that does not exist
SLOT, PLACEMENT = 0, 1  # stages


def n_choices(sizes: Sizes) -> int:
    """Return the number of actions; at either stage only the first S or N * V can be legal."""
    return max(sizes.slots, sizes.placements)


def two_step_space(sizes: Sizes) -> spaces.Dict:
    """Return the observation space of one instance, with the progress of its two-step action."""
    return spaces.Dict(
        {
            **state_space(sizes),
            "stage": spaces.MultiBinary(1),
            "chosen": spaces.Box(-1, sizes.slots - 1, (1,), np.int32),
            **_choice_spaces(sizes),
        }
    )


class TwoStepBatch:
    """Batch that takes slot and placement in two steps.

    A slot that cannot be chosen is accepted, but then no placement is legal. The penalty comes with the second choice,
    like every reward, so each episode has an even number of choices.
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        self.stage: IntArray = np.full(batch.n, SLOT, np.int32)  # [B]
        self.chosen: IntArray = np.full(batch.n, NOTHING, np.int32)  # [B]
        self._sizes = batch.problem.sizes

    def reset(self, seed: int | None = None) -> None:
        """Start a new episode in every row."""
        self.batch.reset(seed)
        self.expect_slots(range(self.batch.n))

    def load(self, instances: Sequence[Instance]) -> None:
        """Start an episode on each of the given instances, one per row."""
        self.batch.load(instances)
        self.expect_slots(range(self.batch.n))

    def restart(self, rows: Iterable[int]) -> None:
        """Start a new episode in these rows and discard slots already chosen there."""
        rows = list(rows)
        self.batch.restart(rows)
        self.expect_slots(rows)

    def expect_slots(self, rows: Iterable[int]) -> None:
        """Make the next choice of these rows a slot."""
        rows = list(rows)
        self.stage[rows] = SLOT
        self.chosen[rows] = NOTHING

    def step(self, choices: Any) -> Outcome:
        """Take one choice per row [B]: a slot, or the placement that completes the action.

        The next step reuses the returned arrays.
        """
        choices = np.asarray(choices)
        if choices.shape != (self.batch.n,):
            raise ValueError(f"Expected one choice a row, shape ({self.batch.n},), got {choices.shape}.")
        pairs = np.stack([self.chosen, _existing(choices, self._sizes.placements)], axis=1)
        outcome = self.batch.step_rows(pairs, np.flatnonzero(self.stage == PLACEMENT))
        self.chosen = np.where(self.stage == SLOT, _existing(choices, self._sizes.slots), NOTHING).astype(np.int32)
        self.stage = PLACEMENT - self.stage
        return outcome

    def observe(self) -> dict[str, Array]:
        """Return the observation in fresh arrays, named as in `two_step_space`, each with B rows."""
        observation = self.batch.observe()
        return {
            **as_dict(observation),
            "stage": self.stage[:, None].astype(np.int8),
            "chosen": self.chosen[:, None].copy(),
            "placements": self._placements(),
            "action_mask": self._mask(observation.slot_mask).view(np.int8),
        }

    def action_masks(self) -> BoolArray:
        """Return the mask of legal choices [B, max(S, N * V)], which is the `action_mask` of `observe`."""
        return self._mask(self.batch.observe().slot_mask)

    def state_dict(self) -> dict[str, Any]:
        """Return a copy of everything that determines further steps."""
        return {"batch": self.batch.state_dict(), "stage": self.stage.copy(), "chosen": self.chosen.copy()}

    def load_state_dict(self, saved: dict[str, Any]) -> None:
        """Continue exactly where `state_dict` was taken."""
        self.batch.load_state_dict(saved["batch"])
        self.stage[:] = saved["stage"]
        self.chosen[:] = saved["chosen"]

    def _placements(self) -> FloatArray:
        """Return the features of each placement for the chosen slots; zero where no slot is chosen."""
        if (self.chosen == NOTHING).all():
            sizes = self._sizes
            return np.zeros((self.batch.n, sizes.placements, sizes.placement_features), np.float32)
        rows = self.batch.placement_features(np.maximum(self.chosen, 0))
        rows[self.chosen == NOTHING] = 0.0
        return rows

    def _mask(self, slot_mask: BoolArray) -> BoolArray:
        mask = np.zeros((self.batch.n, n_choices(self._sizes)), np.bool_)
        mask[:, : self._sizes.slots] = slot_mask & (self.stage == SLOT)[:, None]
        if not (self.chosen == NOTHING).all():
            legal = self.batch.placement_mask(np.maximum(self.chosen, 0))
            mask[:, : self._sizes.placements] |= legal & (self.chosen != NOTHING)[:, None]
        return mask


def _existing(choices: Array, n: int) -> IntArray:
    """Return the choices, with those outside 0..n-1 replaced by NOTHING."""
    return np.where((choices >= 0) & (choices < n), choices, NOTHING).astype(np.int32)


# Render modes: `ansi` returns text, `rgb_array` an image, `human` prints text to the terminal. Only single environments
# have `human`, which is drawn automatically in every step.
HUMAN = "human"
BATCH_MODES = ["ansi", "rgb_array"]
RENDER_MODES = [*BATCH_MODES, HUMAN]
RENDER_FPS = 4
_CLEAR = "\x1b[H\x1b[2J"


def expect_render_mode(mode: str | None, modes: list[str]) -> None:
    """Raise ValueError for an unknown render mode."""
    if mode is not None and mode not in modes:
        raise ValueError(f"Expected render_mode None or one of {', '.join(modes)}, got {mode!r}.")


def rendered(mode: str | None, text: Callable[[], str], figure: Callable[[], Any]) -> Any:
    """Return text, an array uint8 [height, width, 3], or None if the text was printed or no render mode is set."""
    if mode == "ansi":
        return text()
    if mode == "rgb_array":
        from allocenv.utils.plotting import to_pixels

        return to_pixels(figure())
    if mode == HUMAN:
        sys.stdout.write((_CLEAR if sys.stdout.isatty() else "\n") + text() + "\n")
        sys.stdout.flush()
    return None


def render_row(batch: Batch, b: int, mode: str | None) -> Any:
    """Render row b of a batch; see `rendered`."""
    problem, state = batch.problem, batch.state
    return rendered(mode, lambda: problem.render_text(state, b), lambda: problem.render_figure(state, b))
