"""Lookup of pods by their labels, and of nodes by their topology domain.

A *topology key* is a node label, such as the zone. The nodes with the same value form a *domain*.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence

from allocenv.problems.vm.readers.kubernetes.objects import Node, Pod, Template
from allocenv.problems.vm.readers.kubernetes.pod_rules import AffinityTerm
from allocenv.problems.vm.readers.kubernetes.selectors import Selector, selects

NODE_KEY = ""  # a pseudo topology key under which each node is its own domain


class Topology:
    """An index of the nodes and pods of a snapshot."""

    def __init__(
        self, nodes: Sequence[Node], pods: Sequence[Pod], namespace_labels: Mapping[str, Mapping[str, str]]
    ) -> None:
        self.nodes = nodes
        self.node_labels = {node.name: node.labels for node in nodes}
        self.pod_by_id = {pod.id: pod for pod in pods}
        self._namespace_labels = namespace_labels

        self._by_template = defaultdict[Template, list[Pod]](list)
        for pod in pods:
            self._by_template[pod.template].append(pod)

        self._by_namespace = defaultdict[str, list[Pod]](list)
        self._by_label = defaultdict[tuple[str, str, str], list[Pod]](list)  # by namespace, key and value
        for template, replicas in self._by_template.items():
            self._by_namespace[template.namespace] += replicas
            for key, value in template.labels.items():
                self._by_label[template.namespace, key, value] += replicas

        self._domain_maps: dict[str, dict[str, str]] = {}
        self._nodes_by_domain: dict[str, dict[str | None, set[str]]] = {}

    # --- Pods ---

    def pods_by_rule[Rule](self, rules_of: Callable[[Template], Iterable[Rule]]) -> dict[Rule, list[Pod]]:
        """Return each distinct rule that `rules_of` finds in any template, with the pods that have it."""
        subjects = defaultdict[Rule, list[Pod]](list)
        for template, replicas in self._by_template.items():
            for rule in dict.fromkeys(rules_of(template)):
                subjects[rule] += replicas
        return subjects

    def select(self, namespace: str, selector: Selector) -> list[Pod]:
        """Return the pods of the namespace that the selector matches."""
        if selector is None:
            return []

        # A required label value narrows the search.
        candidates = self._by_namespace.get(namespace, [])
        for requirement in selector:
            if requirement.operator == "In" and len(requirement.values) == 1:
                labelled_pods = self._by_label.get((namespace, requirement.key, requirement.values[0]), [])
                candidates = min(candidates, labelled_pods, key=len)
        return [pod for pod in candidates if selects(selector, pod.labels)]

    def matching(self, term: AffinityTerm, include_unknown: bool = False) -> list[Pod]:
        """Return the pods that the term selects.

        Args:
            include_unknown: whether a namespace whose labels the file does not show counts as selected.
        """
        namespaces = set(term.namespaces)
        if term.namespace_selector is not None:
            for namespace in self._by_namespace:
                labels = self._namespace_labels.get(namespace)
                if labels is None and term.namespace_selector != ():  # the empty selector needs no labels
                    is_selected = include_unknown
                else:
                    is_selected = selects(term.namespace_selector, labels or {})
                if is_selected:
                    namespaces.add(namespace)

        return [pod for namespace in sorted(namespaces) for pod in self.select(namespace, term.selector)]

    def matching_all(self, terms: Sequence[AffinityTerm]) -> list[Pod]:
        """Return the pods that all terms select, sorted by id."""
        id_sets = [set(ids_of(self.matching(term))) for term in terms]
        return [self.pod_by_id[pod_id] for pod_id in sorted(set.intersection(*id_sets))]

    # --- Domains ---

    def domain_of(self, pod: Pod, key: str) -> str | None:
        """Return the domain of the pod's node; None if it is pending or its node lacks the key."""
        return self.domain_map(key).get(pod.node)

    def domain_map(self, key: str) -> dict[str, str]:
        """Return the domain of each node that has the key."""
        if key not in self._domain_maps:
            if key == NODE_KEY:
                self._domain_maps[key] = {node.name: node.name for node in self.nodes}
            else:
                self._domain_maps[key] = {node.name: node.labels[key] for node in self.nodes if key in node.labels}
        return self._domain_maps[key]

    def nodes_in(self, key: str, domain: str | None) -> set[str]:
        """Return the nodes of a domain; for None, those without the key. The caller must not change the set."""
        if key not in self._nodes_by_domain:
            by_domain = defaultdict[str | None, set[str]](set)
            for node in self.nodes:
                by_domain[self.domain_map(key).get(node.name)].add(node.name)
            self._nodes_by_domain[key] = by_domain
        return self._nodes_by_domain[key].get(domain, set())

    def nodes_with(self, *keys: str) -> set[str]:
        """Return the nodes that have all of these labels."""
        return {node.name for node in self.nodes if all(key in node.labels for key in keys)}


def ids_of(pods: Iterable[Pod]) -> tuple[str, ...]:
    return tuple(pod.id for pod in pods)
