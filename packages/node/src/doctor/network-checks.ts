import { type Finding, finding, listIds, type NodeId, roughDuration } from '@cordillera/base'
import { STUCK_LINKS_MIN } from '@cordillera/rpc'
import type { LinkReport } from '../health-stats/health-stats-report.js'
import { BAD_SECONDS_MIN, BREAKS_MIN, SAMPLES } from '../health-stats/link-monitor.js'
import type { DoctorInput } from './doctor-input.js'

/** A few examples show where to look, and keep the finding to one sentence. */
const HOSTS_NAMED_MAX = 3
/** Look-ups are rare, so a slow one stays visible for a while, but not long after a repair. */
const LOOK_UP_SHOWN_MS = 5 * 60_000

type Trouble = 'black-hole' | 'breaks' | 'full' | 'delays'

interface BadLink extends LinkReport {
  /** The node that reports it. */
  readonly from: NodeId
  readonly trouble: Trouble
}

const LOSS_STEP = 'look for packet loss with mtr, and for errors with ip -s link'

const TEXTS: Record<Trouble, { verb: string; next: string; cause(link: BadLink): string }> = {
  'black-hole': {
    verb: 'drop large packets',
    cause: ({ stuck }) => `${stuck} connections in a row worked until they had to carry more than 1,500 bytes at once.`,
    next: 'compare the MTU of the interfaces and tunnels on the path: ping -M do -s 1472 HOST',
  },
  breaks: {
    verb: 'keep breaking',
    cause: ({ breaks }) => `A link broke ${breaks} times in the last minute, although both of its nodes kept running.`,
    next: `${LOSS_STEP}. If small packets pass, check the MTU`,
  },
  full: {
    verb: 'are full',
    cause: ({ fullSeconds, fullBytesPerSec }) =>
      `Pings waited in a queue in ${fullSeconds} of the last ${SAMPLES} seconds, while a link carried ${(fullBytesPerSec / 125_000).toFixed(1)} Mbit/s. Its nodes had CPU time to spare.`,
    next: 'wait for a bulk load or a repair to end, slow it down, or add bandwidth',
  },
  delays: {
    verb: 'lose or delay packets',
    cause: ({ delayedSeconds }) =>
      `Pings were late in ${delayedSeconds} of the last ${SAMPLES} seconds, although the link was not full and its nodes had CPU time to spare.`,
    next: LOSS_STEP,
  },
}

/** Gives one finding for each kind of trouble. */
export function* checkNetwork(input: DoctorInput): Iterable<Finding> {
  const bad = badLinks(input)
  for (const [trouble, { verb, cause, next }] of Object.entries(TEXTS)) {
    const links = bad.filter((link) => link.trouble === trouble)
    if (links.length === 0) continue
    const ends = [...new Set(links.flatMap(({ from, nodeId }) => [from, nodeId]))].sort((a, b) => a - b)
    const isOn = (link: BadLink, end: NodeId): boolean =>
      [link.from, link.nodeId].some((node) => input.machineOf(node) === input.machineOf(end))
    const common = ends.filter((end) => links.every((link) => isOn(link, end)))
    const isOneMachine = new Set(common.map((node) => input.machineOf(node))).size === 1
    const nodes = isOneMachine ? common : ends
    // Placement knows better if requests fill a node's own link. It does not see copies, or a slow
    // path.
    const bottleneck = input.placement?.bottleneck
    const isOfRequests = trouble === 'full' && bottleneck?.resource === 'link' && bottleneck.isFull
    yield finding({
      code: trouble === 'full' ? 'LINK_FULL' : 'LINK_UNSTABLE',
      severity: 'warning',
      title: `Links ${isOneMachine ? 'to' : 'between'} ${listIds('node', nodes)} ${verb}`,
      cause: cause(links[0]!),
      next: isOfRequests ? bottleneck.advice : next,
      nodes,
    })
  }
}

/** True if the network explains why the node's report is missing. */
export function hasBadLink(input: DoctorInput, nodeId: NodeId): boolean {
  return badLinks(input).some((link) => link.nodeId === nodeId)
}

export function* checkLookUps(input: DoctorInput): Iterable<Finding> {
  const affected = input.reports.filter(
    ({ healthStats }) => (healthStats.slowLookUp?.agoMs ?? Infinity) < LOOK_UP_SHOWN_MS,
  )
  if (affected.length === 0) return
  const nodes = affected.map(({ nodeId }) => nodeId)
  const { host, tookMs, error } = affected[0]!.healthStats.slowLookUp!
  const outcome = error === null ? `took ${roughDuration(tookMs)}` : `failed with ${error}`
  yield finding({
    code: 'DNS_SLOW',
    severity: 'warning',
    title: `Name look-ups ${error === null ? 'are slow' : 'fail'} on ${listIds('node', nodes)}`,
    cause: `Looking up ${host} ${outcome}. A node that starts or changes its address is found late.`,
    next: `on ${input.nameOf(nodes[0]!)}, test each name server in /etc/resolv.conf: dig @SERVER ${host}`,
    nodes,
  })
}

/** Lists each pair of nodes once, with the most specific trouble that either end has seen. */
function badLinks(input: DoctorInput): BadLink[] {
  const all = input.reports.flatMap(({ nodeId: from, healthStats }) =>
    healthStats.links.flatMap((link) => {
      const trouble = troubleOf(input, from, link)
      return trouble === undefined ? [] : { ...link, from, trouble }
    }),
  )
  const rank = ({ trouble }: BadLink): number => Object.keys(TEXTS).indexOf(trouble)
  const pairOf = ({ from, nodeId }: BadLink): string => [from, nodeId].sort().join()
  // A later entry of a map replaces an earlier one.
  return [...new Map(all.sort((a, b) => rank(b) - rank(a)).map((link) => [pairOf(link), link])).values()]
}

function troubleOf(input: DoctorInput, from: NodeId, link: LinkReport): Trouble | undefined {
  if (link.isPeerOverloaded) return undefined
  if (link.stuck >= STUCK_LINKS_MIN) return 'black-hole'
  const peer = input.view.reports.get(link.nodeId)?.healthStats
  // The other end does not count the breaks that its own stalls have caused.
  const breaksThere = peer && (peer.links.find(({ nodeId }) => nodeId === from)?.breaks ?? 0)
  if (Math.min(link.breaks, breaksThere ?? link.breaks) >= BREAKS_MIN) return 'breaks'
  const busySeconds = input.view.reports.get(from)!.healthStats.busySeconds + (peer?.busySeconds ?? 0)
  if (link.fullSeconds - busySeconds >= BAD_SECONDS_MIN) return 'full'
  // The reporting node has already left out the seconds in which its own link had a queue.
  const excusedSeconds = busySeconds + (peer?.queuedSeconds ?? 0)
  return link.delayedSeconds - excusedSeconds >= BAD_SECONDS_MIN ? 'delays' : undefined
}

/** One finding for all nodes, because a client behind a load balancer misses most of them. */
export function* checkRelayedClients(input: DoctorInput): Iterable<Finding> {
  const relayed = input.reports.flatMap(({ nodeId, healthStats }) =>
    healthStats.relayedClients.map((client) => ({ nodeId, ...client })),
  )
  if (relayed.length === 0) return
  const nodes = [...new Set(relayed.map(({ nodeId }) => nodeId))]
  const hosts = [...new Set(relayed.map(({ address }) => address))]
  const named = `${hosts.slice(0, HOSTS_NAMED_MAX).join(', ')}${hosts.length > HOSTS_NAMED_MAX ? ' and other hosts' : ''}`
  yield finding({
    code: 'CLIENT_RELAYED',
    severity: 'info',
    title: `Clients cannot reach ${listIds('node', nodes)} directly`,
    cause: `Other nodes relay the connections of connect() from ${named}. Calls work, but take an extra hop.`,
    next: `nothing, if they use a forwarded port or a load balancer. Otherwise check the route, the firewall and DNS from ${relayed[0]!.address} to ${input.nameOf(nodes[0]!)}`,
    nodes,
    since: input.timeAgo(Math.max(...relayed.map(({ forMs }) => forMs))),
  })
}
