"""Well-known labels, annotations and field names of Kubernetes and its add-ons."""

HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"

# Fields of `spec.affinity`.
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"

# Fields of `spec.volumes` for cloud disks that have no PersistentVolume.
INLINE_CLOUD_DISKS = ("awsElasticBlockStore", "gcePersistentDisk", "azureDisk", "cinder", "vsphereVolume")

# Signs that a pod belongs to a gang: a group of pods that only run together.
GANG_LABELS = (
    "ray.io/cluster",  # the head has the state of all tasks
    "kueue.x-k8s.io/pod-group-name",
    "jobset.sigs.k8s.io/jobset-name",
    "leaderworkerset.sigs.k8s.io/group-key",
    "scheduling.x-k8s.io/pod-group",
    "training.kubeflow.org/job-name",
)
GANG_ANNOTATIONS = ("scheduling.k8s.io/group-name", "yunikorn.apache.org/task-group-name", "pod-group-name")
GANG_FIELDS = ("schedulingGroup", "workloadRef")

# Annotations that say what may be disrupted.
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
SAFE_TO_EVICT_VOLUMES = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
MIRROR_POD = "kubernetes.io/config.mirror"
PREFER_NO_EVICTION = "descheduler.alpha.kubernetes.io/prefer-no-eviction"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"

# Only these annotations are read. Others hold text of any kind and length.
KNOWN_ANNOTATIONS = (
    SAFE_TO_EVICT,
    SAFE_TO_EVICT_VOLUMES,
    SCALE_DOWN_DISABLED,
    DO_NOT_DISRUPT,
    MIRROR_POD,
    PREFER_NO_EVICTION,
    DELETION_COST,
    *GANG_ANNOTATIONS,
)
