"""Catalogue for `allocenv list storage`: policies, traces, devices and the PettingZoo environment."""

from allocenv.problems.storage.devices import DEVICES
from allocenv.problems.storage.readers import known_traces
from allocenv.problems.storage.solvers.registry import POLICIES

CATALOGUE = {
    "PettingZoo environment": {
        "allocenv.wrappers.multi_agent.MultiAgentEnv": (
            'MultiAgentEnv("storage", mode="joint"): one agent places requests, one migrates pages; its help has a loop'
        )
    },
    "Policies of `allocenv evaluate storage`": {name: policy.description for name, policy in POLICIES.items()},
    "Traces": known_traces(),
    "Devices": {
        name: f"read {d.read_us:g} us, write {d.write_us:g} us a page" + (", moving head" if d.seek_us else "")
        for name, d in DEVICES.items()
    },
}
