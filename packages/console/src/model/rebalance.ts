import type { RebalanceBlocker, RebalanceCopy, RebalanceNode, RebalanceStatus } from '@cordillera/api'
import type { Tone } from './cluster.js'
import { formatBytes, formatCount, UNKNOWN } from './format.js'

/** Blockers that are a normal part of a rebalance, and end by themselves. */
const ROUTINE: Readonly<Record<string, string>> = {
  'node-joining': 'Joining',
  scattering: 'Scattering',
  splitting: 'Splitting',
  'split-first': 'Splitting',
}

/** Amber means that something is wrong, which a join or a pause is not. */
export function toneOfBlocker({ code }: RebalanceBlocker): Tone {
  return code in ROUTINE || code === 'paused' ? 'neutral' : 'warning'
}

type Activity = Pick<RebalanceStatus, 'balanced' | 'pause' | 'blockers' | 'copies'>

/** The state of the rebalance in one word. */
export function phaseOf({ balanced, pause, blockers, copies }: Activity): { label: string; tone: Tone } {
  const hasFault = blockers.some((blocker) => toneOfBlocker(blocker) === 'warning')
  if (pause !== null) return { label: 'Paused', tone: hasFault ? 'warning' : 'neutral' }
  if (balanced) return { label: 'Balanced', tone: 'good' }
  if (hasFault) return { label: copies.length > 0 ? 'Partly blocked' : 'Blocked', tone: 'warning' }
  const routine = copies.length === 0 ? ROUTINE[blockers[0]?.code ?? ''] : undefined
  return { label: routine ?? 'Moving', tone: 'good' }
}

export interface Zone {
  /** Empty for nodes without a locality. */
  readonly name: string
  readonly nodes: readonly RebalanceNode[]
}

/** Tiers inside a zone, such as racks and hosts, would make a group of nearly every node. */
function zoneOf({ locality }: RebalanceNode): string {
  const tiers = locality.split(',').filter((tier) => !tier.startsWith('host='))
  const zoneAt = tiers.findIndex((tier) => tier.startsWith('zone='))
  return tiers.slice(0, Math.max(0, zoneAt) + 1).join(', ')
}

/** In the order of their names, with the nodes that have no zone last. */
export function groupByZone(nodes: readonly RebalanceNode[]): Zone[] {
  const names = [...new Set(nodes.map(zoneOf))]
  names.sort((a, b) => Number(a === '') - Number(b === '') || a.localeCompare(b, 'en', { numeric: true }))
  return names.map((name) => ({ name, nodes: nodes.filter((node) => zoneOf(node) === name) }))
}

/** The nodes that have the most replicas to gain or to lose. */
export function furthestFromTarget(nodes: readonly RebalanceNode[], count: number): RebalanceNode[] {
  const gap = ({ now, target }: RebalanceNode): number => Math.abs(target.replicas - now.replicas)
  const unfinished = nodes.filter((node) => gap(node) > 0)
  return unfinished.sort((a, b) => gap(b) - gap(a)).slice(0, count)
}

export type Figure = keyof RebalanceNode['now']
export type BarFigure = 'bytes' | 'diskFill' | 'load'

const formatWholePercent = (fraction: number | null): string =>
  fraction === null ? UNKNOWN : `${formatCount(100 * fraction)} %`

const FORMATS: Record<Figure, (value: number | null) => string> = {
  replicas: formatCount,
  leaders: formatCount,
  bytes: formatBytes,
  diskFill: formatWholePercent,
  load: formatWholePercent,
}

/** A figure in words. The target is undefined if it would read the same. Equal units show once. */
export function changeOf(node: RebalanceNode, figure: Figure): { now: string; target: string | undefined } {
  const [now, target] = [FORMATS[figure](node.now[figure]), FORMATS[figure](node.target[figure])]
  if (target === now) return { now, target: undefined }
  const [digits = now, unit] = now.split(' ')
  return { now: target.endsWith(` ${unit}`) ? digits : now, target }
}

/** The value at the right end of each bar. All nodes have the same scale, so that they compare. */
export type Scales = Readonly<Record<BarFigure, number>>

/** A load at the mean fills at most this much of its bar, so that an even load does not look full. */
const MEAN_LOAD_WIDTH_MAX = 2 / 3

export function scalesOf(nodes: readonly RebalanceNode[]): Scales {
  const largest = (figure: BarFigure): number =>
    Math.max(0, ...nodes.flatMap(({ now, target }) => [now[figure] ?? 0, target[figure] ?? 0]))
  return { bytes: largest('bytes') || 1, diskFill: 1, load: Math.max(1 / MEAN_LOAD_WIDTH_MAX, largest('load')) }
}

/** Positions are fractions of the bar's width. */
export interface Bar {
  /** The part that the node has now, and keeps. */
  readonly kept: number
  /** The part after `kept`, which arrives or leaves. */
  readonly changed: number
  readonly direction: 'arriving' | 'leaving'
  readonly target: number
}

/** Undefined for a figure that nobody reported. */
export function barOf(node: RebalanceNode, figure: BarFigure, scales: Scales): Bar | undefined {
  const [nowValue, targetValue] = [node.now[figure], node.target[figure]]
  if (nowValue === null || targetValue === null) return undefined
  const place = (value: number): number => Math.min(1, value / scales[figure])
  const [now, target] = [place(nowValue), place(targetValue)]
  const direction = target > now ? 'arriving' : 'leaving'
  return { kept: Math.min(now, target), changed: Math.abs(target - now), direction, target }
}

/** A disk is tight above this fill. Placement keeps replicas below three quarters where it can. */
const TIGHT_FILL = 0.9

export function isDiskTight({ now, target }: RebalanceNode): boolean {
  return Math.max(now.diskFill ?? 0, target.diskFill ?? 0) >= TIGHT_FILL
}

type Bottleneck = NonNullable<RebalanceStatus['bottleneck']>

const RESOURCE_NAMES = { cpu: 'CPU', link: 'link', disk: 'disk I/O' } as const

/** The mark of a node whose resource is or was full. Only the fullest node is "the" bottleneck. */
export function bottleneckMark(
  bottleneck: Bottleneck | null,
  nodeId: number,
): { label: string; tone: Tone } | undefined {
  if (bottleneck === null) return undefined
  if (nodeId === bottleneck.nodeId)
    return bottleneck.isFull
      ? { label: 'Bottleneck', tone: 'warning' }
      : { label: 'Recent bottleneck', tone: 'neutral' }
  return bottleneck.otherNodes.includes(nodeId) ? { label: 'Also limited', tone: 'neutral' } : undefined
}

/** The unit under the heading "Load". */
export function loadUnit({ nodes, loadResources }: Pick<RebalanceStatus, 'nodes' | 'loadResources'>): string {
  if (nodes.every(({ now }) => now.load === null)) return 'too low to compare'
  return `${loadResources.map((resource) => RESOURCE_NAMES[resource]).join(' or ')}, % of the mean`
}

/** Sizes are estimates, so a copy that is still sending must not look finished. */
const SENDING_FRACTION_MAX = 0.99

/** The fraction is undefined if the range's leader has not said how far it is. */
export function progressOf({ stage, bytes, bytesSent }: RebalanceCopy): { fraction: number | undefined; text: string } {
  switch (stage) {
    case 'unknown':
      return { fraction: undefined, text: 'Progress unknown' }
    case 'waiting':
      return { fraction: 0, text: `Waiting to send ${formatBytes(bytes)}` }
    case 'finishing':
      return { fraction: 1, text: 'Catching up' }
    case 'sending': {
      const fraction = Math.min(SENDING_FRACTION_MAX, bytesSent / Math.max(1, bytes))
      return {
        fraction,
        text: `${formatBytes(bytesSent)} ${bytesSent < bytes ? `of ${formatBytes(bytes)}` : 'so far'}`,
      }
    }
  }
}
