"""The solvers and instance sets of hybrid storage."""

from allocenv.core.instances import origin
from allocenv.core.spec import ProblemSpec
from allocenv.problems.storage.instances.sets import (
    INSTANCE_SET_PARAMS,
    INSTANCE_SETS,
    REAL_SETS,
    RECORDING_STARTS,
    VERSION,
)
from allocenv.problems.storage.instances.sources import REAL_TRACES, known_traces
from allocenv.problems.storage.own_data import OWN_DATA
from allocenv.problems.storage.problem import Storage
from allocenv.problems.storage.report import REPORT
from allocenv.problems.storage.reward.reward import SAVING
from allocenv.problems.storage.simulator.devices import DEVICES, Device
from allocenv.problems.storage.solvers.online import ONLINE_LEARNERS
from allocenv.problems.storage.solvers.registry import DESCRIPTIONS, OPEN_LOOP_POLICIES, TUNED_HEAT, solvers_for
from allocenv.problems.storage.solvers.step_policies import step_policies

MIN_DISCOUNT_FOR_SAVING = 0.5


def _describe_device(device: Device) -> str:
    latencies = f"read {device.read_us:g} us, write {device.write_us:g} us per page"
    return f"{latencies}, moving head" if device.seek_us else latencies


def training_advice(problem: Storage, agent: str, discount: float) -> str:
    """Return a warning if the discount factor suits only the default reward, which includes all later effects."""
    if problem.reward != SAVING or discount >= MIN_DISCOUNT_FOR_SAVING:
        return ""
    return (
        f"with reward=saving, a decision pays off many steps later, so gamma={discount:g} hides most of its benefit. "
        "Set agent_params.gamma=0.99, or train the config storage/saving."
    )


#: The tables that `allocenv list storage --details` prints.
CATALOGUE = {
    "Further environments": {
        "allocenv/StorageMigration-v6": "mode `migration`: choose the extents to promote while the devices are idle",
        "allocenv.wrappers.multi_agent.MultiAgentEnv": (
            "PettingZoo: one agent places requests, and another prefetches, in turn; its docstring has an example"
        ),
    },
    "Traces": known_traces(),
    "Devices": {name: _describe_device(device) for name, device in DEVICES.items()},
}

SPEC = ProblemSpec(
    Storage,
    solvers=solvers_for,
    step_policies=step_policies,
    solver_descriptions=DESCRIPTIONS,
    solver_requirements={name: {"loop": "open"} for name in OPEN_LOOP_POLICIES}
    | {"linear": {"loop": "open", "devices": "H,L_SSD"}, TUNED_HEAT: {"heat_settings": "NAME=VALUE,..."}},
    online_learners=ONLINE_LEARNERS,
    instance_sets=INSTANCE_SETS,
    instance_set_params=INSTANCE_SET_PARAMS,
    instance_set_version=VERSION,
    n_validation_instances=21,  # seven of each generator; the score on one trace ranges from 0.7 to 1.7
    origins=dict.fromkeys([*REAL_SETS, *RECORDING_STARTS, *REAL_TRACES], origin.REAL),
    catalogue=CATALOGUE,
    own_data=OWN_DATA,
    training_advice=training_advice,
    report=REPORT,
)
