"""The `idle_migration` rule: demotion, read-ahead and queue-aware admission (`idle.py`) with fixed settings."""

import numpy as np

from allocenv.core import Array, IntArray
from allocenv.core.batch import Batch
from allocenv.jit import kernel
from allocenv.problems.storage.episode import REQUEST_SLOT
from allocenv.problems.storage.modes import joint, migration
from allocenv.problems.storage.simulator.guard import Guard, allocate_guard, follow_simulation
from allocenv.problems.storage.simulator.idle import TUNED_SETTINGS, IdleSettings, serve_and_migrate
from allocenv.problems.storage.simulator.simulation import Simulation
from allocenv.problems.storage.simulator.state import State
from allocenv.problems.storage.simulator.system import Rules
from allocenv.problems.storage.simulator.trace import Requests
from allocenv.utils.errors import UserError


class IdleMigration:
    """The rule as a `Replayer`, under the guard. The trace must come from `idle.with_room_to_read_ahead`.

    Raises:
        ValueError: when it runs, if the loop is closed or the trace has no such room.
    """

    tiers_only = True

    def __init__(self, settings: IdleSettings = TUNED_SETTINGS) -> None:
        self.settings = settings
        self._guard = allocate_guard(1)

    def __call__(self, simulation: Simulation, n_requests: int) -> None:
        if not simulation.rules.open_loop:
            raise UserError("Expected loop=open for idle_migration: in a closed loop, idle time is unknown.")
        if simulation.trace.original_footprint is None:
            raise ValueError("Expected a trace from `with_room_to_read_ahead`; otherwise read-ahead sees the future.")

        follow_simulation(self._guard, simulation)
        latencies = simulation.next_latencies(n_requests)
        _replay(simulation.trace.requests, simulation.rules, simulation.state, 0, self._guard, self.settings, latencies)


def migration_policy(batch: Batch) -> IntArray:
    """Return the rule's actions in mode `migration`, [B, 2]."""
    return np.tile(np.array([REQUEST_SLOT, migration.RULE_VARIANT], np.int32), (batch.n, 1))


def joint_policy(batch: Batch) -> IntArray:
    """Return actions like the rule's in mode `joint`, [B, 2]: admit what gains at once, and read ahead a little."""
    slots = np.full(batch.n, REQUEST_SLOT, np.int32)
    scores = batch.placement_features(slots)[:, :, joint.GAIN_NOW]

    # The bonuses only break ties between the variants of a device.
    scores[:, joint.WAIT :: joint.N_VARIANTS] += 1e-4
    scores[:, joint.SHORT_READ_AHEAD :: joint.N_VARIANTS] += 2e-4
    placements = np.where(batch.placement_mask(slots), scores, -np.inf).argmax(axis=1)
    return np.column_stack([slots, placements]).astype(np.int32)


@kernel
def _replay(
    requests: Requests, rules: Rules, state: State, row: int, guard: Guard, settings: IdleSettings, latencies: Array
) -> None:
    for i in range(latencies.size):
        latencies[i] = serve_and_migrate(requests, rules, state, guard, row, settings)
