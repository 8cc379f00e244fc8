export interface ReadinessState {
  readonly phase: 'running' | 'draining' | 'closed'
  readonly membership: string
  readonly members: { readonly isRegistered: boolean; readonly failedSearch?: string | undefined }
  readonly reachability: { isServing(): boolean; isServingSome(): boolean; readonly isAnyStuck?: boolean }
  readonly authenticator?: { readonly whyNoTokens: string | undefined } | undefined
}

/**
 * Explains why the node should get no new clients, or returns undefined if it is ready. An
 * administrator's action comes first, so that a drained node is not mistaken for a lost quorum.
 *
 * A balancer should keep a node that serves only some ranges, because no other node can serve the
 * rest either. A rolling restart sets `needsAllRanges`.
 */
export function whyUnready(
  { phase, membership, members, reachability, authenticator }: ReadinessState,
  needsAllRanges = false,
): string | undefined {
  if (phase !== 'running') return phase === 'draining' ? 'the node is about to stop' : 'the node has stopped'
  if (membership !== 'member') return MEMBERSHIP_REASONS[membership] ?? `the node is ${membership}`
  if (!members.isRegistered) {
    return `the node has not been registered yet: ${members.failedSearch ?? 'it joins once a majority of the cluster is up'}`
  }
  if (reachability.isServing() || (!needsAllRanges && reachability.isServingSome())) return authenticator?.whyNoTokens
  return reachability.isAnyStuck
    ? 'a new leader cannot serve its range, because too many disks are full; run cordillera doctor'
    : 'a range has no leader that this node can reach; is a majority of the nodes up?'
}

const MEMBERSHIP_REASONS: Readonly<Record<string, string>> = {
  draining:
    'an administrator has drained the node: it still serves requests, and is ready again once it is restarted or undrained',
  decommissioning: 'the node is being decommissioned: it still serves requests, and can be recommissioned',
  decommissioned: 'the node was decommissioned: it still serves requests, and can be switched off or recommissioned',
}
