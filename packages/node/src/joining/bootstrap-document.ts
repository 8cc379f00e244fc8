import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import { effectiveReplicas, initialPlacement, systemReplicas } from '@cordillera/placement'
import {
  DEFAULT_SETTINGS,
  type Descriptor,
  initialSpans,
  PREFIXED_KEY_BYTES_MAX,
  type Span,
  SYSTEM_RANGE_ID,
  SYSTEM_SPAN,
} from '@cordillera/ranges'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * The initial nodes and ranges of a cluster. The bootstrap node creates it, and it never changes.
 */
export interface BootstrapDocument {
  readonly clusterId: string
  readonly nodes: readonly InitialNode[]
  /** Every range, the system range included, in key order. */
  readonly descriptors: readonly Descriptor[]
}

export type InitialNode = Infer<typeof initialNodeSchema>

/** A cluster id or a join token. */
export const hex128 = v.pipe(v.string(), v.regex(/^[0-9a-f]{32}$/))

/** Far above a host name, which has up to 253 characters. It only bounds untrusted input. */
export const SHORT_TEXT_CHARS_MAX = 1024
export const shortText = v.pipe(v.string(), v.maxLength(SHORT_TEXT_CHARS_MAX))
export type NodeLocation = Infer<typeof locationSchema>
export const locationSchema = v.object({ peerAddress: shortText, httpAddress: shortText, locality: shortText })
export const initialNodeSchema = v.object({ nodeId: schema.nodeId, ...locationSchema.entries })

const key = v.pipe(v.string(), v.maxLength(PREFIXED_KEY_BYTES_MAX), v.regex(/^[^\u0100-\uffff]*$/))
const voter = v.object({ replicaId: schema.replicaId, nodeId: schema.nodeId, type: v.literal('voter') })
const initialDescriptor = v.object({
  rangeId: schema.rangeId,
  start: key,
  end: v.nullable(key),
  epoch: v.object({ version: v.literal(1), confVersion: v.literal(1) }),
  replicas: v.pipe(v.array(voter), v.nonEmpty()),
})

export const bootstrapDocumentSchema: v.GenericSchema<unknown, BootstrapDocument> = v.pipe(
  v.object({ clusterId: hex128, nodes: v.array(initialNodeSchema), descriptors: v.array(initialDescriptor) }),
  v.check((document) => coverKeySpace(document.descriptors) && hasValidReplicas(document)),
)

/** A new cluster has no chosen settings yet. */
const REPLICAS = DEFAULT_SETTINGS.replicas

/** Deterministic. Range 1 is the system range, and replica ids start at 1. */
export function bootstrapDocument(clusterId: string, nodes: readonly InitialNode[], ranges: number): BootstrapDocument {
  const spans: readonly Span[] = [SYSTEM_SPAN, ...initialSpans(ranges)]
  const rangeIds = spans.map((_, i) => SYSTEM_RANGE_ID + i)
  const nodeIds = nodes.map(({ nodeId }) => nodeId)
  const placement = initialPlacement({ rangeIds, nodes: nodeIds, replicas: effectiveReplicas(REPLICAS, nodes.length) })
  placement.get(SYSTEM_RANGE_ID)!.push(...extraSystemNodes(nodeIds, placement.get(SYSTEM_RANGE_ID)!))
  const nodeLists = alternateLeaders([...placement.values()])
  let replicaId: ReplicaId = 0
  const descriptors = spans.map(({ start, end }, i): Descriptor => {
    const rangeId = rangeIds[i]!
    const replicas = nodeLists[i]!.map((nodeId) => ({ replicaId: ++replicaId, nodeId, type: 'voter' as const }))
    return { rangeId, start, end, epoch: { version: 1, confVersion: 1 }, replicas }
  })
  return { clusterId, nodes, descriptors }
}

/**
 * Reorders lists of nodes so that their leaders take turns, and keeps the first list in place. An
 * application's keys often fill only a few neighbouring ranges.
 */
function alternateLeaders(nodeLists: readonly NodeId[][]): NodeId[][] {
  const leaders = [...new Set(nodeLists.map(([leader]) => leader))]
  const byLeader = leaders.map((leader) => nodeLists.filter(([first]) => first === leader))
  return nodeLists.flatMap((_, turn) => byLeader.flatMap((led) => led.slice(turn, turn + 1)))
}

/** The system range may have more replicas than the others. */
function extraSystemNodes(nodeIds: readonly NodeId[], has: readonly NodeId[]): readonly NodeId[] {
  const all = systemReplicas(REPLICAS, { staying: nodeIds.length, living: nodeIds.length })
  if (all === has.length) return []
  const nodes = nodeIds.filter((nodeId) => !has.includes(nodeId))
  return initialPlacement({ rangeIds: [SYSTEM_RANGE_ID], nodes, replicas: all - has.length }).get(SYSTEM_RANGE_ID)!
}

export function locationOf({ peerAddress, httpAddress, locality }: NodeLocation): NodeLocation {
  return { peerAddress, httpAddress, locality }
}

export function isInitialNode({ nodes }: BootstrapDocument, nodeId: NodeId): boolean {
  return nodes.some((node) => node.nodeId === nodeId)
}

function coverKeySpace(descriptors: readonly Descriptor[]): boolean {
  if (descriptors[0]?.end !== SYSTEM_SPAN.end || descriptors.at(-1)?.end !== null) return false
  return descriptors.every(({ rangeId, start, end }, i) => {
    const previousEnd = i === 0 ? SYSTEM_SPAN.start : descriptors[i - 1]!.end
    return rangeId === SYSTEM_RANGE_ID + i && start === previousEnd && (end === null || end > start)
  })
}

function hasValidReplicas(document: BootstrapDocument): boolean {
  const areUnique = (ids: readonly number[]): boolean => new Set(ids).size === ids.length
  const all = document.descriptors.flatMap(({ replicas }) => replicas)
  return (
    areUnique(document.nodes.map(({ nodeId }) => nodeId)) &&
    areUnique(all.map(({ replicaId }) => replicaId)) &&
    all.every(({ nodeId }) => isInitialNode(document, nodeId)) &&
    document.descriptors.every(({ replicas }) => areUnique(replicas.map(({ nodeId }) => nodeId)))
  )
}

interface FreeIds {
  readonly firstNodeId: NodeId
  readonly firstRangeId: RangeId
  readonly firstReplicaId: ReplicaId
}

/** The lowest ids that the document leaves unused. */
export function firstFreeIds({ nodes, descriptors }: BootstrapDocument): FreeIds {
  const after = (ids: readonly number[]): number => 1 + Math.max(...ids)
  return {
    firstNodeId: after(nodes.map(({ nodeId }) => nodeId)),
    firstRangeId: after(descriptors.map(({ rangeId }) => rangeId)),
    firstReplicaId: after(descriptors.flatMap(({ replicas }) => replicas.map(({ replicaId }) => replicaId))),
  }
}
