/** Obstacles that clear by themselves, with the sentences shown to administrators. */
const WAIT_REASONS = {
  paused: 'rebalancing is paused; to end the pause, run cordillera rebalance resume',
  scattering: 'a command, an import or a restore is scattering ranges; balancing waits for it',
  decided: 'another change to this range comes first',
  joint: 'a membership change is in progress',
  'local-repair': 'a node is replacing its own replica',
  'no-leader': 'the range has no known leader',
  'node-down': 'a node is unreachable or not yet known; waiting until it reports or counts as dead',
  'enough-under-way': 'the limit on concurrent changes is reached',
  leads: 'the replica must hand over its leadership first',
  'repairs-first': 'missing replicas are restored first',
  'split-first': 'the range is too large to copy in one piece, so it splits first and its pieces are copied',
  'may-merge': 'the range is about to merge with a neighbour',
  'no-sample': 'no split key has been found yet; if none divides the requests evenly, run cordillera range split RANGE',
  'leader-copying': 'the leader may be busy only because it is copying replicas',
  'load-is-new': 'much of the load has only just moved to its ranges; placement follows it if it stays',
  'preferred-unavailable':
    'the nodes that leadersIn prefers are down, draining, unhealthy or lagging, or have only just returned',
  'replica-unfit': 'a merge needs every replica, but one of them is unhealthy or lags',
  'merge-failed': 'the last merge with its right neighbour failed',
  'paired-elsewhere': 'this range or its right neighbour is already part of another merge',
}

export const REASONS = {
  ...WAIT_REASONS,
  'placement-off': 'placementEnabled is off; run cordillera settings reset placementEnabled',
  'unknown-range': 'the placement driver does not know this range',
  'would-lose-quorum': 'removing a voter would leave no reachable majority',
  'well-spread': 'the replicas are spread over failure domains as widely as possible',
  balanced: 'the nodes are balanced within the tolerance',
  'no-better-node': 'no available move would help enough',
  'overfull-disk': 'a replica is on a disk that is filling up; it moves only to a disk with room',
  'in-place': 'the leader is not on a draining node',
  preferred: 'the leader is in the first locality of leadersIn that has a node',
  'no-preferred-node': 'leadersIn matches no node; compare it with the localities in cordillera node ls',
  'no-preferred-voter':
    'no node that leadersIn prefers can take a replica: their disks lack room, or the range would be less spread over failure domains',
  'no-preferred-room':
    'only nodes outside the preferred locality could take that work; add a machine in that locality, or change leadersIn',
  'loses-preferred':
    'the move that this needs would leave a range without a voter in the locality that leadersIn prefers',
  'one-hot-key':
    'most requests go to one key, so a split would not help; divide that key into several, or cache it if it is mostly read',
  'moving-keys':
    'the busy keys keep moving, as with sequential inserts, so a split would not help; begin each key with a bucket, or use a hashed keyspace (HTTP and commands only)',
  'one-machine':
    'all nodes share one machine, so a split for load would not help; add a machine, or set --locality host=NAME if they do not share one',
  'no-room': 'no other node could take that work; add a machine',
  'load-is-even':
    "that node's ranges cost no more than those of the others; look for clients that use only this node, or a slower machine",
  'leader-is-gateway':
    'most requests enter the cluster at the leader, and a split would not divide that work; spread the clients over all nodes',
  'small-batches':
    'few writes are in flight, and a split would make their batches even smaller and so cost more than it gains; send more requests at once',
  'movable-whole': 'the load of this range is small enough to move to another node without a split',
  'system-range': 'this rule does not apply to the system range',
  'no-right-neighbour': 'this is the last range',
  'keyspace-boundary': 'the range ends at a keyspace boundary',
  'pinned-boundary': 'its end key was set by hand or when the cluster was created',
  'too-large': 'this range and its right neighbour are too large to merge',
  'too-busy': 'this range and its right neighbour were recently too busy to merge',
  'may-overload': 'a merge would give a node more load than any node has been seen to carry',
  'loses-spread': 'the move that this needs would leave a range less spread over failure domains',
}

/** Why a rule does not act. `describe.ts` builds the sentences that contain figures. */
export type RefusalCode =
  | keyof typeof REASONS
  | 'under-way'
  | 'cooldown'
  | 'no-quorum'
  | 'no-target'
  | 'enough-replicas'
  | 'replica-missing'
  | 'hot-range'
  | 'below-limits'
  | 'leader-not-busy'
  | 'would-not-pay'
  | 'few-ranges'

export function verdictOf(code: RefusalCode): 'wait' | 'no' {
  return code in WAIT_REASONS || code === 'under-way' || code === 'cooldown' || code === 'replica-missing'
    ? 'wait'
    : 'no'
}
