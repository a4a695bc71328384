"""TODO."""

import re

# Stored amount of one user-facing unit of a resource.
UNITS = {"cpu": 1000, "memory": 1024, "gpu": 1000}  # cores -> millicores, GiB -> MiB, GPUs -> milli-GPUs
MEASURED_CPU = "measured cpu"  # host-level resource: the millicores that VMs really use
# Where requests are not whole MiB, a resource of this name counts them exactly, beside the one in MiB, which then
# never decides what fits: `memory in steps of 512 bytes`.
_EXACT = re.compile(r"(?P<name>.+) in steps of (?P<step>\d+) bytes")


def exact_resource_name(resource: str, step: int) -> str:
    """Return the name of the resource that counts another one, stored in MiB, in steps of so many bytes."""
    return f"{resource} in steps of {step} bytes"


def in_mib(resource: str, amount: float) -> tuple[str, float]:
    """Return the name and amount under which people know a resource: that in MiB for one that counts it exactly."""
    found = _EXACT.fullmatch(resource)
    return (resource, amount) if found is None else (found["name"], amount * int(found["step"]) / 2**20)


def amount_text(resource: str, amount: float) -> str:
    """Format an amount for people: `14 cores`, `3.5 GiB memory`, `2 nvidia.com/gpu`."""
    resource, amount = in_mib(resource, amount)
    if resource == "cpu":
        return f"{amount / 1000:g} core{'' if amount == 1000 else 's'}"
    if resource == MEASURED_CPU:
        return f"{amount_text('cpu', amount)} of measured load"
    if resource == "memory":
        return f"{amount / 1024:g} GiB memory"
    return f"{amount / 1000 if resource == 'gpu' else amount:g} {resource}"
