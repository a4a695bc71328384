"""One-sentence explanations that tell the operator why each move is made."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from allocenv.core.resource_state import room_mask
from allocenv.problems.vm.cluster.cluster import Cluster
from allocenv.problems.vm.cluster.text import count_of
from allocenv.problems.vm.cluster.units import UNITS, amount_text
from allocenv.problems.vm.pending import is_placeholder
from allocenv.problems.vm.reward.objective import CompiledObjective, resource_of
from allocenv.tools.vm.plan.document import DRAIN_PREFIX
from allocenv.tools.vm.plan.effects import WHOLE_MACHINE, ChunkChange, MoveEffect
from allocenv.tools.vm.plan.stranding import has_gpus

_UNIT_ADJECTIVES = {"cpu": "core", "memory": "GiB memory"}  # as in "a 16-core chunk"


def explain_moves(
    cluster: Cluster,
    weights: CompiledObjective,
    effects: Sequence[MoveEffect],
    drain: Collection[str],
    repair_reasons: Mapping[int, str],
) -> list[str]:
    """Return the reason for each move.

    Args:
        drain: the machines to empty.
        repair_reasons: the reason for each repair move, by VM index.
    """
    explainer = _Explainer(cluster, weights, effects)

    reasons = []
    for position, effect in enumerate(effects):
        source = cluster.pm_ids[effect.source]
        if effect.vm in repair_reasons:
            reason = repair_reasons[effect.vm]
        elif source in drain:
            reason = DRAIN_PREFIX + source
        else:
            reason = explainer.explain(position)

        if disk_gib := cluster.disks.get(cluster.vm_ids[effect.vm]):
            reason += f"; may copy {disk_gib} GiB of disks"
        reasons.append(reason)
    return reasons


class _Explainer:
    """Explains a plan's moves, using an index of the machines and cells that each one affects."""

    def __init__(self, cluster: Cluster, weights: CompiledObjective, effects: Sequence[MoveEffect]) -> None:
        self.cluster = cluster
        self.compiled_objective = weights
        self.effects = effects

        # Each of these holds positions in the plan.
        self.chunk_moves = defaultdict[tuple[int, int], list[int]](list)  # by machine and cell
        self.arriving_moves = defaultdict[int, list[int]](list)  # by machine
        self.emptying_moves = defaultdict[int, list[int]](list)  # by machine
        self.filling_moves = defaultdict[int, list[int]](list)  # by machine
        for position, effect in enumerate(effects):
            for change in effect.chunk_gains:
                self.chunk_moves[change.pm, change.cell].append(position)
            self.arriving_moves[effect.target].append(position)
            if effect.empties_source:
                self.emptying_moves[effect.source].append(position)
            if effect.filled_gain > 0:
                self.filling_moves[effect.source].append(position)

    def explain(self, position: int) -> str:
        """Describe the move's own gain if it has one, else the later move that it enables, else any side effect."""
        effect = self.effects[position]
        source = self.cluster.pm_ids[effect.source]
        if effect.empties_source and self.compiled_objective.empty_weight and self.cluster.active[effect.source]:
            return f"empties {source}"
        if effect.chunk_gains and effect.gain > 0:
            return self._describe_chunk_gains(effect)
        if effect.filled_gain > 0 and effect.gain > 0:
            return f"makes {self._describe_filled(effect)} usable"

        if reason := self._explain_later_gain(position) or self._explain_later_arrival(position):
            return reason

        if effect.chunk_gains:
            return self._describe_chunk_gains(effect)
        if self.compiled_objective.load_weight and effect.gain > 0:
            return f"evens out the load of {source} and {self.cluster.pm_ids[effect.target]}"
        if effect.empties_source:
            return f"empties {source}"
        return "changes nothing that the objective counts"

    def _explain_later_gain(self, position: int) -> str:
        """Name a later move that gains where this one frees room, or that empties its source."""
        effect = self.effects[position]
        cells = (*effect.source_cells, WHOLE_MACHINE)
        completing_moves = [other for cell in cells for other in self.chunk_moves[effect.source, cell]]
        if later := _later_than(position, completing_moves):
            change = next(change for change in self.effects[later[0]].chunk_gains if change.pm == effect.source)
            return f"a step towards {self._describe_chunks(change)} (move {later[0] + 1})"

        if later := _later_than(position, self.filling_moves[effect.source]):
            amount = self._describe_filled(self.effects[later[0]])
            return f"a step towards {amount} on {self.cluster.pm_ids[effect.source]} (move {later[0] + 1})"

        if self.compiled_objective.empty_weight and (
            later := _later_than(position, self.emptying_moves[effect.source])
        ):
            return f"helps to empty {self.cluster.pm_ids[effect.source]} (move {later[0] + 1})"
        return ""

    def _explain_later_arrival(self, position: int) -> str:
        """Name a VM that later comes to the machine that this move leaves, and depends on it."""
        cluster = self.cluster
        effect = self.effects[position]
        source = cluster.pm_ids[effect.source]
        arrivals = {later: self.effects[later] for later in _later_than(position, self.arriving_moves[effect.source])}

        for later, arrival in arrivals.items():
            free_without_move = arrival.target_free - effect.released
            if not room_mask(arrival.demand, free_without_move[:, None]).all():
                move_number = "" if is_placeholder(cluster, arrival.source) else f" (move {later + 1})"
                return f"makes room on {source} for {cluster.vm_ids[arrival.vm]}{move_number}"

        # The move may have lifted a rule for a pending VM, such as an anti-affinity.
        for arrival in arrivals.values():
            if is_placeholder(cluster, arrival.source):
                return f"lets {cluster.vm_ids[arrival.vm]} run on {source}"
        return ""

    def _describe_filled(self, effect: MoveEffect) -> str:
        """Format what a move adds to the amount that typical pods can fill, such as `2.5 more GPUs`."""
        if has_gpus(self.cluster):
            number = f"{round(effect.filled_gain / UNITS['gpu'], 2):g}"
            return f"{number} more {'GPU' if number == '1' else 'GPUs'}"

        number, unit = _number_and_unit(self.cluster.row_names[0], round(effect.filled_gain))
        return f"{number} more {unit}"

    def _describe_chunk_gains(self, effect: MoveEffect) -> str:
        first, *others = effect.chunk_gains
        resource = resource_of(self.cluster, self.compiled_objective, first.term)
        free_before, _ = _number_and_unit(resource, first.free_before)
        free_after, _ = _number_and_unit(resource, first.free_after)
        text = f"completes {self._describe_chunks(first)} ({free_before} -> {free_after} free)"

        if n_more := sum(change.n_gained for change in others):
            text += f", plus {count_of(n_more, 'other chunk')}"
        if n_lost := sum(-change.n_gained for change in effect.chunk_changes if change.n_gained < 0):
            text += f", gives up {n_lost} elsewhere"
        return text

    def _describe_chunks(self, change: ChunkChange) -> str:
        """Format gained chunks, such as `a free 16-core chunk on pm_12 node 0`."""
        cluster = self.cluster
        resource = resource_of(cluster, self.compiled_objective, change.term)
        n_cells = int(self.compiled_objective.term_nodes[change.term])
        number, unit = _number_and_unit(
            resource, int(self.compiled_objective.term_chunk[change.term]) * max(n_cells, 1)
        )
        size = f"{number}-{_UNIT_ADJECTIVES.get(resource, unit)}"
        chunks = f"a free {size} chunk" if change.n_gained == 1 else f"{change.n_gained} free {size} chunks"

        machine = cluster.pm_ids[change.pm]
        if change.cell != WHOLE_MACHINE and cluster.n_cells > 1:
            return f"{chunks} on {machine} {cluster.cell_word} {change.cell}"
        if n_cells == 2:
            return f"{chunks} on two {cluster.cell_word}s of {machine}"
        return f"{chunks} on {machine}"


def _later_than(position: int, positions: Iterable[int]) -> list[int]:
    return sorted(other for other in positions if other > position)


def _number_and_unit(resource: str, amount: int) -> tuple[str, str]:
    number, _, unit = amount_text(resource, amount).partition(" ")
    return number, unit
