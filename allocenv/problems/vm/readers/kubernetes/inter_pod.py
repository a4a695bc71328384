"""Translation of inter-pod rules: host ports, pod affinity and anti-affinity, topology spread.

Kubernetes evaluates a pod against the current placement of all others. A `Cluster` can only express nodes closed to a
VM, and groups with a maximum number of members per domain. Rules beyond that are made stricter, never looser, so
that every plan is legal at each of its steps:

- If one of two conflicting pods never moves, its nodes are closed to the other. This is exact.
- Conflicting pods that both move form a group: pairs if there are few, otherwise one group of all of them.
- A pod that others must run beside (pod affinity) stays in its topology domain. So do pods that a spread constraint
  counts, unless the constraint holds wherever they go.
- A spread constraint that is broken already is not translated. Only repairs move its pods, checked by the rule itself.
  The same holds for one that would keep a pod of a drained node in its domain.
- Neither is the affinity of pending pods to pods that are all pending too. The planner checks the rule itself.

The *subjects* of a rule are the pods that have it in their spec; its *matches* are the pods that it selects.

Source: kubernetes.io/docs/concepts/scheduling-eviction (assign-pod-node, topology-spread-constraints).
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from allocenv.problems.vm.cluster.cluster import Group
from allocenv.problems.vm.cluster.placement_rules import PlacementRule
from allocenv.problems.vm.readers.kubernetes.labels import HOSTNAME, ZONE, label_scope
from allocenv.problems.vm.readers.kubernetes.objects import Pod
from allocenv.problems.vm.readers.kubernetes.pod_rules import (
    ANY_ADDRESS,
    AffinityTerm,
    SpreadConstraint,
    SpreadParser,
    affinity_rules,
    anti_affinity_terms,
    host_ports,
)
from allocenv.problems.vm.readers.kubernetes.restrictions import Restrictions
from allocenv.problems.vm.readers.kubernetes.selectors import selects
from allocenv.problems.vm.readers.kubernetes.topology import NODE_KEY, Topology, ids_of
from allocenv.problems.vm.readers.pinning import TOPOLOGY_SPREAD

AFFINITY_TARGET = "are needed by the pod affinity of others"


class InterPodRules:
    """Inter-pod rules, translated to restrictions that a `Cluster` can express.

    Attributes:
        restrictions: the result of the translation.
        further_keys: the topology keys of groups besides the host and the zone.
        broken_rules: the rules that running pods break now.
        untranslated_spreads: the constraints that are left to repairs. The caller has to pin the pods that they count.
        pending_affinities: the affinities among pending pods, one rule for each term.
    """

    def __init__(
        self,
        topology: Topology,
        pinned_ids: Collection[str],
        background_ids: Collection[str],
        drained_nodes: Collection[str],
    ) -> None:
        """Translate the rules.

        Args:
            pinned_ids: the ids of running pods that never move.
            background_ids: the pinned pods that are not modelled as VMs, and so cannot be group members.
            drained_nodes: the nodes to empty.
        """
        self.broken_rules: list[PlacementRule] = []
        self.untranslated_spreads: list[PlacementRule] = []
        self.pending_affinities: list[PlacementRule] = []
        self._topology = topology
        self._drained_nodes = drained_nodes
        self._background_ids = background_ids
        self._node_of = {pod.id: pod.node for pod in topology.pod_by_id.values() if pod.node and not pod.terminating}

        self._anti_affinities = topology.pods_by_rule(anti_affinity_terms)
        self._affinities = topology.pods_by_rule(affinity_rules)
        self._spreads = topology.pods_by_rule(SpreadParser(topology.nodes).constraints_of)

        scopes = {ZONE: "rack"} | dict.fromkeys(self._host_keys(), "host")
        used_keys = {term.key for term in self._anti_affinities} | {spread.key for spread in self._spreads}
        self.further_keys = sorted(used_keys - scopes.keys())
        scopes |= {key: label_scope(key) for key in self.further_keys}
        self.restrictions = Restrictions(topology, pinned_ids, scopes)
        self._translate()

    def _translate(self) -> None:
        """Add the restrictions of all rules. Those that anchor pods come before those that rely on anchored pods."""
        affinity_matches = {terms: self._topology.matching_all(terms) for terms in self._affinities}
        for terms, subjects in self._affinities.items():
            self._anchor_affinity_matches(terms, subjects, affinity_matches[terms])

        untranslated_spreads = self._check_spreads()
        for spread, subjects in self._spreads.items():
            if spread not in untranslated_spreads:
                self._translate_spread(spread, subjects)

        for term, subjects in self._anti_affinities.items():
            self._translate_anti_affinity(term, subjects)
        for spread, subjects in self._spreads.items():
            self._separate_if_steered(spread, subjects)
        self._translate_host_ports()

        for terms, subjects in self._affinities.items():
            self._confine_affinity_subjects(terms, subjects, affinity_matches[terms])
        for spread, subjects in self._spreads.items():
            labelled_nodes = self._topology.nodes_with(spread.key)
            for pod in subjects:
                self.restrictions.confine(pod, labelled_nodes)

    def _host_keys(self) -> set[str]:
        """Return the topology keys whose domains are single nodes."""
        hostnames = list(self._topology.domain_map(HOSTNAME).values())
        return {NODE_KEY, HOSTNAME} if len(set(hostnames)) == len(hostnames) else {NODE_KEY}

    # --- Rules that are broken now ---

    def _placement_rule(self, name: str, subjects: Iterable[Pod], matches: Iterable[Pod], key: str) -> PlacementRule:
        """Return a rule without neighbour limits for the subjects that run on nodes with the topology key."""
        domain_of = self._topology.domain_map(key)
        vms = tuple(pod.id for pod in subjects if self._node_of.get(pod.id) in domain_of)
        neighbours = tuple(pod.id for pod in matches if pod.id in self._node_of)
        daemon_ids = [pod_id for pod_id in (*vms, *neighbours) if pod_id in self._background_ids]
        daemon_hosts = {pod_id: self._node_of[pod_id] for pod_id in daemon_ids}
        return PlacementRule(name, vms, domain_of, neighbours, daemon_hosts=daemon_hosts)

    def _record_if_broken(self, rule: PlacementRule) -> bool:
        """Record the rule if it is broken, and return whether it is."""
        is_broken = bool(rule.violations(self._node_of))
        if is_broken:
            self.broken_rules.append(rule)
        return is_broken

    def _check_separation(self, name: str, subjects: Iterable[Pod], matches: Iterable[Pod], key: str) -> None:
        rule = self._placement_rule(name, subjects, matches, key)
        self._record_if_broken(replace(rule, max_neighbours=0))

    # --- Pod affinity ---

    def _anchor_affinity_matches(
        self, terms: Sequence[AffinityTerm], subjects: Sequence[Pod], matches: Sequence[Pod]
    ) -> None:
        """Keep the matches in the domains where subjects rely on them; everywhere, if a subject is pending."""
        domain_of = self._topology.domain_of
        has_pending_subject = any(not pod.node for pod in subjects)
        selects_only_itself = set(matches) == set(subjects)

        for term in terms:
            subject_domains = {domain_of(pod, term.key) for pod in subjects if pod.node}
            needed_pods = [pod for pod in matches if has_pending_subject or domain_of(pod, term.key) in subject_domains]
            self.restrictions.anchor(needed_pods, term.key, AFFINITY_TARGET)

            if not selects_only_itself:  # otherwise the first pod of its kind may start anywhere
                rule = self._placement_rule(f"pod affinity over {term.key}", subjects, matches, term.key)
                self._record_if_broken(replace(rule, min_neighbours=1))

    def _confine_affinity_subjects(
        self, terms: Sequence[AffinityTerm], subjects: Sequence[Pod], matches: Sequence[Pod]
    ) -> None:
        """Confine the subjects to the domains in which matches are anchored."""
        restrictions = self.restrictions
        if any(restrictions.can_move(pod) or pod.id in restrictions.tightened_ids for pod in matches):
            restrictions.tighten([*subjects, *matches])

        labelled_nodes = self._topology.nodes_with(*(term.key for term in terms))
        all_matches_wait = not any(pod.node for pod in matches)
        followers = []
        for pod in filter(restrictions.can_move, subjects):
            other_matches = [match for match in matches if match is not pod]
            if not other_matches:  # the first pod of its kind may start anywhere
                restrictions.confine(pod, labelled_nodes if matches else set())
            elif all_matches_wait and not pod.node:
                restrictions.confine(pod, labelled_nodes)
                followers.append(pod)
            else:
                for term in terms:
                    restrictions.confine(pod, self._nodes_near_anchored(other_matches, term.key))

        if followers:
            self.pending_affinities += [self._pending_affinity(term.key, subjects, matches) for term in terms]

    def _pending_affinity(self, key: str, subjects: Sequence[Pod], matches: Sequence[Pod]) -> PlacementRule:
        pending_ids = ids_of(pod for pod in subjects if not pod.node)
        domain_of = self._topology.domain_map(key)
        return PlacementRule(f"pod affinity over {key}", pending_ids, domain_of, ids_of(matches), min_neighbours=1)

    def _nodes_near_anchored(self, pods: Iterable[Pod], key: str) -> set[str]:
        """Return the nodes of all domains in which one of the pods is anchored."""
        domains = {self._topology.domain_of(pod, key) for pod in pods if self.restrictions.is_anchored(pod, key)}

        nodes: set[str] = set()
        for domain in domains - {None}:
            nodes |= self._topology.nodes_in(key, domain)
        return nodes

    # --- Anti-affinity and host ports ---

    def _translate_anti_affinity(self, term: AffinityTerm, subjects: Sequence[Pod]) -> None:
        name = f"anti-affinity over {term.key}"
        possible_matches = self._topology.matching(term, include_unknown=True)
        certain_matches = possible_matches if term.namespace_selector is None else self._topology.matching(term)

        self._check_separation(name, subjects, certain_matches, term.key)
        if len(certain_matches) < len(possible_matches):
            self.restrictions.tighten([*subjects, *possible_matches])
        self.restrictions.separate(subjects, possible_matches, term.key, name)

    def _translate_host_ports(self) -> None:
        """Keep users of the same host port on different nodes, unless they bind different addresses."""
        users = defaultdict[tuple[str, int], dict[str, list[Pod]]](dict)
        for host_port, pods in self._topology.pods_by_rule(host_ports).items():
            users[host_port.protocol, host_port.port][host_port.address] = pods

        for (_, port), users_by_address in users.items():
            conflicts = []
            if ANY_ADDRESS in users_by_address:
                all_users = list(dict.fromkeys(pod for pods in users_by_address.values() for pod in pods))
                conflicts.append((users_by_address[ANY_ADDRESS], all_users))
            conflicts += [(pods, pods) for address, pods in users_by_address.items() if address != ANY_ADDRESS]

            name = f"host port {port}"
            for subjects, matches in conflicts:
                self._check_separation(name, subjects, matches, NODE_KEY)
                self.restrictions.separate(subjects, matches, NODE_KEY, name)

    # --- Topology spread ---

    def _check_spreads(self) -> set[SpreadConstraint]:
        """Return the constraints that are left to repairs.

        These are the broken ones, those that would hinder a drain, and others that count the same pods.
        """
        repairable_rules = {}
        uneven_pods: set[str] = set()
        for spread, subjects in self._spreads.items():
            matches = self._topology.select(spread.namespace, spread.selector)
            counts_itself = set(subjects) <= set(matches)
            rule = self._spread_rule(spread, subjects, matches, counts_itself)
            is_broken = self._record_if_broken(rule)

            # Pending matches fill the emptiest domains once they run, which needs no eviction.
            if counts_itself and all(pod.node for pod in matches):
                repairable_rules[spread] = replace(rule, vms=ids_of(pod for pod in subjects if not pod.terminating))
                if is_broken or self._hinders_drain(spread, matches):
                    uneven_pods.update(rule.neighbour_vms)

        untranslated_spreads = {
            spread: rule for spread, rule in repairable_rules.items() if uneven_pods.intersection(rule.neighbour_vms)
        }
        self.untranslated_spreads += untranslated_spreads.values()
        for rule in untranslated_spreads.values():
            self.restrictions.tightened_ids.update(rule.neighbour_vms)
        return set(untranslated_spreads)

    def _hinders_drain(self, spread: SpreadConstraint, matches: Sequence[Pod]) -> bool:
        """Return whether a match has to leave its node, and no fixed limit per domain would let it leave its domain."""
        if not any(pod.node in self._drained_nodes and self.restrictions.can_move(pod) for pod in matches):
            return False
        return max(self._count_by_domain(spread, matches).values(), default=0) > spread.max_skew

    def _spread_rule(
        self, spread: SpreadConstraint, subjects: Sequence[Pod], matches: Sequence[Pod], counts_itself: bool
    ) -> PlacementRule:
        domain_of = self._spread_domains(spread)
        n_domains = len(set(domain_of.values()))
        counted_subjects = [pod for pod in subjects if pod.node in domain_of]

        name = f"spread over {spread.key} (maxSkew {spread.max_skew})"
        return replace(
            self._placement_rule(name, counted_subjects, matches, spread.key),
            domain_of=domain_of,
            max_neighbours=spread.max_skew - int(counts_itself),
            n_spread_domains=n_domains if n_domains >= spread.min_domains else 0,
        )

    def _spread_domains(self, spread: SpreadConstraint) -> dict[str, str]:
        """Return the domain of each node that the constraint counts."""
        return {node: self._topology.node_labels[node][spread.key] for node in spread.counted_nodes}

    def _translate_spread(self, spread: SpreadConstraint, subjects: Sequence[Pod]) -> None:
        """Translate a constraint to a limit per domain that holds for any moves, or anchor its pods.

        A pod may enter a domain if the number of other pods there is below that of the emptiest domain plus the skew.
        The emptiest domain never holds fewer pods than those that are anchored in it.
        """
        restrictions = self.restrictions
        matches = [pod for pod in self._topology.select(spread.namespace, spread.selector) if not pod.terminating]
        if not matches:
            return
        self._freeze_unselected_subjects(spread, subjects)

        counts = self._count_by_domain(spread, matches)
        anchored_matches = [pod for pod in matches if restrictions.is_anchored(pod, spread.key)]
        limit = _domain_limit(spread, self._count_by_domain(spread, anchored_matches))

        can_form_group = not any(pod.id in self._background_ids for pod in matches)
        if not can_form_group or limit < max(counts.values(), default=0):
            self._anchor_spread_matches(spread, matches)
            limit = _domain_limit(spread, counts)

        if not can_form_group:
            self._freeze_unsafe_matches(spread, matches, counts, limit)
        elif len(matches) > limit:
            # The real limit rises with the emptiest domain, and binds only the pods that have the constraint.
            highest_real_limit = spread.max_skew + (len(matches) - 1) // max(len(counts), 1)
            if highest_real_limit > limit or len(matches) > len(subjects):
                restrictions.tighten(matches)
            scope = restrictions.scopes[spread.key]
            restrictions.groups.append(Group(ids_of(matches), scope, limit, id=f"spread over {spread.key}"))

    def _freeze_unselected_subjects(self, spread: SpreadConstraint, subjects: Sequence[Pod]) -> None:
        """Freeze the subjects that their own constraint does not select."""
        pending_reason = f"its spread over {spread.key} counts other pods than itself"
        for pod in subjects:
            if pod.namespace != spread.namespace or not selects(spread.selector, pod.labels):
                self.restrictions.freeze(pod, TOPOLOGY_SPREAD, pending_reason)

    def _freeze_unsafe_matches(
        self, spread: SpreadConstraint, matches: Sequence[Pod], counts: Mapping[str, int], limit: int
    ) -> None:
        """Freeze the matches that are pending, or that run in a domain with more than `limit` pods."""
        pending_reason = (
            f"its spread over {spread.key} counts pods that the plan does not model, so it is not planned for"
        )
        for pod in matches:
            domain = self._topology.domain_of(pod, spread.key) or ""
            is_pending = not pod.node
            if is_pending or counts.get(domain, 0) > limit:
                self.restrictions.freeze(pod, TOPOLOGY_SPREAD, pending_reason)

    def _count_by_domain(self, spread: SpreadConstraint, pods: Iterable[Pod]) -> dict[str, int]:
        """Return the number of these pods in each domain of the constraint, including the empty domains."""
        domain_of = self._spread_domains(spread)
        counts = dict.fromkeys(domain_of.values(), 0)
        for pod in pods:
            if pod.node in domain_of:
                counts[domain_of[pod.node]] += 1
        return counts

    def _anchor_spread_matches(self, spread: SpreadConstraint, matches: Sequence[Pod]) -> None:
        """Keep the counts of all domains as they are: pods stay in their domain, and stay counted or uncounted."""
        running_pods = [pod for pod in matches if pod.node]
        self.restrictions.anchor(running_pods, spread.key, TOPOLOGY_SPREAD)

        counted_nodes = set(spread.counted_nodes)
        uncounted_nodes = self._topology.node_labels.keys() - counted_nodes
        for pod in filter(self.restrictions.can_move, running_pods):
            self.restrictions.confine(pod, counted_nodes if pod.node in counted_nodes else uncounted_nodes)

    def _separate_if_steered(self, spread: SpreadConstraint, subjects: Sequence[Pod]) -> None:
        """Keep subjects off the nodes of matches, if the taints of the exported script would change the constraint.

        While taints steer a pod, its target is the only domain. That is too few, so the skew is measured from zero.
        """
        if spread.honours_taints and spread.min_domains > 1:
            matches = self._topology.select(spread.namespace, spread.selector)
            self.restrictions.tighten([*subjects, *matches])
            self.restrictions.separate(subjects, matches, NODE_KEY, f"spread over {spread.key}")


def _domain_limit(spread: SpreadConstraint, counts: Mapping[str, int]) -> int:
    """Return how many pods a domain may hold, if no domain falls below these counts."""
    if len(counts) < spread.min_domains:  # the scheduler then takes the minimum to be zero
        return spread.max_skew
    return spread.max_skew + min(counts.values(), default=0)
