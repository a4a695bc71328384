"""The greedy rule: relieve the hottest GPU, one copy or exchange at a time."""

import numpy as np

from allocenv.core import IntArray
from allocenv.core.batch import Batch
from allocenv.problems.experts.balance import gpu_of_slots, smooth_max
from allocenv.problems.experts.model import State, gpu_loads, gpu_loads_after, legal_targets
from allocenv.problems.experts.problem import Experts

TIE_DECIMALS = 10  # scores are rounded to this many decimals; ties go to the first action
MIN_IMPROVEMENT = 1e-9


def greedy(batch: Batch[Experts], only_coldest: bool = False) -> IntArray:
    """Relieve the hottest GPU with the copy or exchange that lowers `smooth_max` most, or stop if none does.

    No GPU gets a second replica of an expert.

    Args:
        batch: the layers.
        only_coldest: consider only targets on the coldest GPU.
    """
    actions = [_best_action(batch.problem, batch.state, row, only_coldest) for row in range(batch.n)]
    return np.array(actions, np.int32)


def _best_action(problem: Experts, state: State, row: int, only_coldest: bool) -> tuple[int, int]:
    placement = state.placement[row]
    gpu_of = gpu_of_slots(problem.slots, problem.gpus)
    loads = gpu_loads(state, row, problem.gpus)
    sources = np.flatnonzero(gpu_of == loads.argmax())  # [n]

    experts_by_gpu = placement.reshape(problem.gpus, -1)
    gpu_has_expert = (placement[sources, None, None] == experts_by_gpu).any(axis=2)  # [n, G]
    allowed = legal_targets(state, row, sources, problem.max_copies) & ~gpu_has_expert[:, gpu_of]  # [n, P]
    if only_coldest:
        allowed &= gpu_of == loads.argmin()

    scores = np.array([smooth_max(gpu_loads_after(state, row, source, problem.gpus)) for source in sources.tolist()])
    scores = np.where(allowed, scores, np.inf).round(TIE_DECIMALS)

    source_index, target = np.unravel_index(int(scores.argmin()), scores.shape)
    if scores[source_index, target] < smooth_max(loads) - MIN_IMPROVEMENT:
        return int(sources[source_index]), int(target)
    return problem.noop_action
