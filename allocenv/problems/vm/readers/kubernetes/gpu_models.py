"""The model of each node's GPUs, from the labels of vendors and clouds.

Sources: the documentation of NVIDIA's GPU Feature Discovery, of AMD's and Intel's node labellers, of Karpenter, and of
the managed Kubernetes services.
"""

from collections.abc import Iterator, Mapping, Sequence

from allocenv.problems.vm.cluster.cluster import PM
from allocenv.problems.vm.cluster.units import is_on_gpu
from allocenv.problems.vm.readers.kubernetes.objects import Node
from allocenv.utils.display.spelling import short_list
from allocenv.utils.notes import Note, Weight

# The first of these that a node has names its model.
MODEL_LABELS = (
    "nvidia.com/gpu.product",
    "amd.com/gpu.product-name",
    "beta.amd.com/gpu.product-name",
    "amd.com/gpu.device-id",
    "beta.amd.com/gpu.device-id",
    "gpu.intel.com/product",
    "habana.ai/product.name",
    "cloud.google.com/gke-accelerator",
    "karpenter.k8s.aws/instance-gpu-name",
    "eks.amazonaws.com/instance-gpu-name",
    "k8s.amazonaws.com/accelerator",
    "karpenter.azure.com/sku-gpu-name",
    "aliyun.accelerator/nvidia_name",
    "alibabacloud.com/gpu-card-model",
    "doks.digitalocean.com/gpu-model",
    "gpu.nvidia.com/model",
    "gpu.nvidia.com/class",
    "accelerator",
    "gpu-model",
    "gpu-type",
    "nvidia.com/gpu.family",
    "amd.com/gpu.family",
    "gpu.intel.com/family",
)

# Cards of one name may differ in their memory.
MEMORY_LABELS = (
    "nvidia.com/gpu.memory",
    "amd.com/gpu.vram",
    "karpenter.k8s.aws/instance-gpu-memory",
    "eks.amazonaws.com/instance-gpu-memory",
    "aliyun.accelerator/nvidia_mem",
)

INSTANCE_TYPE_LABELS = ("node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type")
VENDOR_NAMES = ("nvidia", "amd")  # AKS labels all its GPU nodes `accelerator=nvidia`
UNKNOWN_MODEL = ""


def gpu_models(nodes: Sequence[Node], pms: Sequence[PM]) -> dict[str, str]:
    """Return the model of each node that has GPUs, or UNKNOWN_MODEL. `pms` are the same nodes as machines."""
    return {
        node.name: _model_of(node.labels)
        for node, pm in zip(nodes, pms, strict=True)
        if any(amount and is_on_gpu(resource) for resource, amount in pm.per_host.items())
    }


def notes_on_unknown_models(models: Mapping[str, str]) -> Iterator[Note]:
    """Generate a note if pods may move between nodes whose models are not known."""
    unlabelled_nodes = [node for node, model in models.items() if model == UNKNOWN_MODEL]
    if len(unlabelled_nodes) > 1:
        text = (
            f"No label such as {MODEL_LABELS[0]} tells the model of GPU on {short_list(unlabelled_nodes)}: "
            "these nodes are taken to have the same."
        )
        yield Note(text, Weight.DETAIL)


def _model_of(labels: Mapping[str, str]) -> str:
    names = [labels[key] for key in MODEL_LABELS if labels.get(key, "") not in ("", *VENDOR_NAMES)]

    # A type of instance has one model. On AWS, so has its family, such as the g5 of g5.xlarge.
    for key in INSTANCE_TYPE_LABELS:
        if instance_type := labels.get(key):
            family, _, size = instance_type.partition(".")
            names.append(family if size.endswith("large") and "." not in size else instance_type)

    memory = [labels[key] for key in MEMORY_LABELS if key in labels]
    return " ".join([*names[:1], *memory[:1]])
