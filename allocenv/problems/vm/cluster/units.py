"""The units in which resources are stored, and how amounts are shown to users."""

import re

#: The stored amount of one core, one GiB and one GPU, which are stored as millicores, MiB and milli-GPUs.
UNITS = {"cpu": 1000, "memory": 1024, "gpu": 1000}

#: A host-level resource: the millicores that VMs actually use, as opposed to those they request.
MEASURED_CPU = "measured cpu"

_BYTES_PER_MIB = 2**20
_EXACT_RESOURCE = re.compile(r"(?P<name>.+) in steps of (?P<step>\d+) bytes")


def is_gpu(resource: str) -> bool:
    """Return whether the resource counts GPUs: `gpu`, or a vendor's name for them such as `nvidia.com/gpu`."""
    return resource.lower().rpartition("/")[2] in ("gpu", "gpus")


def is_on_gpu(resource: str) -> bool:
    """Return whether the resource is GPUs or a part of them, such as `nvidia.com/mig-1g.5gb` or `gpu.intel.com/xe`."""
    return "gpu" in resource.lower() or resource.startswith(("nvidia.com/", "habana.ai/"))


def exact_resource_name(resource: str, step: int) -> str:
    """Return the name of a resource that counts another one in steps of `step` bytes.

    Readers add such a resource where requests are not whole MiB. The MiB resource remains, but is never binding.
    """
    return f"{resource} in steps of {step} bytes"


def in_mib(resource: str, amount: float) -> tuple[str, float]:
    """Convert an amount of an exact resource to its ordinary name and MiB. Other resources are returned unchanged."""
    match = _EXACT_RESOURCE.fullmatch(resource)
    if match is None:
        return resource, amount
    return match["name"], amount * int(match["step"]) / _BYTES_PER_MIB


def amount_text(resource: str, amount: float) -> str:
    """Format a stored amount for users: `14 cores`, `3.5 GiB memory`, `2 nvidia.com/gpu`."""
    resource, amount = in_mib(resource, amount)
    if resource == MEASURED_CPU:
        return f"{amount_text('cpu', amount)} of measured load"

    quantity = amount / UNITS.get(resource, 1)
    if resource == "cpu":
        return "1 core" if quantity == 1 else f"{quantity:g} cores"
    if resource == "memory":
        return f"{quantity:g} GiB memory"
    return f"{quantity:g} {resource}"
