"""The tables that `allocenv list storage` prints: policies, traces, devices and the PettingZoo environment."""

from allocenv.problems.storage.devices import DEVICES, Device
from allocenv.problems.storage.readers import known_traces
from allocenv.problems.storage.solvers.registry import POLICIES


def _describe_device(device: Device) -> str:
    latencies = f"read {device.read_us:g} us, write {device.write_us:g} us per page"
    return f"{latencies}, moving head" if device.seek_us else latencies


CATALOGUE = {
    "PettingZoo environment": {
        "allocenv.wrappers.multi_agent.MultiAgentEnv": (
            'MultiAgentEnv("storage", mode="joint"): one agent places requests, and another migrates pages; '
            "its docstring has an example"
        )
    },
    "Policies of `allocenv evaluate storage`": {name: policy.description for name, policy in POLICIES.items()},
    "Traces": known_traces(),
    "Devices": {name: _describe_device(device) for name, device in DEVICES.items()},
}
