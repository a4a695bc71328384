"""Well-known labels, annotations and field names of Kubernetes and its add-ons."""

HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"

# Fields of `spec.affinity`.
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"

# Fields of `spec.volumes` for cloud disks that have no PersistentVolume.
INLINE_CLOUD_DISKS = ("awsElasticBlockStore", "gcePersistentDisk", "azureDisk", "cinder", "vsphereVolume")

# Labels or annotations that name a pod's gang: a group of pods that only run together. The first one found counts.
POD_GROUP_KEYS = (  # these name a PodGroup, unless the pod states the minimum itself
    "scheduling.x-k8s.io/pod-group",  # the coscheduling plugin
    "pod-group.scheduling.sigs.k8s.io",
    "pod-group.scheduling.sigs.k8s.io/name",
    "scheduling.k8s.io/group-name",  # Volcano
    "scheduling.volcano.sh/group-name",
    "pod-group-name",  # KAI
    "gang.scheduling.koordinator.sh/name",
)
WHOLE_GROUP_KEYS = (  # these groups need all their pods
    "kueue.x-k8s.io/pod-group-name",
    "leaderworkerset.sigs.k8s.io/group-key",
    "jobset.sigs.k8s.io/jobset-name",
    "training.kubeflow.org/job-name",
)
YUNIKORN_TASK_GROUP = "yunikorn.apache.org/task-group-name"  # the gang is the whole application
YUNIKORN_APPLICATION_KEYS = ("yunikorn.apache.org/app-id", "applicationId", "spark-app-selector")
GANG_KEYS = (*POD_GROUP_KEYS, *WHOLE_GROUP_KEYS, YUNIKORN_TASK_GROUP)
GANG_FIELDS = ("schedulingGroup", "workloadRef")
RAY_CLUSTER = "ray.io/cluster"  # its head has the state of all tasks, but its workers may start one by one

# Labels or annotations that state how many pods a gang needs.
GANG_MINIMUM_KEYS = (
    "pod-group.scheduling.sigs.k8s.io/min-available",
    "scheduling.volcano.sh/group-min-member",
    "gang.scheduling.koordinator.sh/min-available",
    "kueue.x-k8s.io/pod-group-total-count",
)

# Annotations that say what may be disrupted.
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
SAFE_TO_EVICT_VOLUMES = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
MIRROR_POD = "kubernetes.io/config.mirror"
PREFER_NO_EVICTION = "descheduler.alpha.kubernetes.io/prefer-no-eviction"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"

# Annotations by which a pod asks KAI or Run:ai for a share of a GPU. Source: github.com/NVIDIA/KAI-Scheduler.
GPU_SHARE_KEYS = ("gpu-fraction", "gpu-memory")

# Only these annotations are read. Others hold text of any kind and length.
KNOWN_ANNOTATIONS = (
    SAFE_TO_EVICT,
    SAFE_TO_EVICT_VOLUMES,
    SCALE_DOWN_DISABLED,
    DO_NOT_DISRUPT,
    MIRROR_POD,
    PREFER_NO_EVICTION,
    DELETION_COST,
    *GPU_SHARE_KEYS,
    *GANG_KEYS,
    *GANG_MINIMUM_KEYS,
    *YUNIKORN_APPLICATION_KEYS,
)


def label_scope(key: str) -> str:
    """Return the `Group.scope` for a topology key. The prefix keeps a label apart from the scopes host and rack."""
    return f"label {key}"
