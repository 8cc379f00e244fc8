import { PREFIXED_KEY_BYTES_MAX } from '../limits.js'
import type { SplitCommand } from './admin-command.js'
import { compareEpochs, type Descriptor } from './descriptor.js'

/** Both halves get the next version, so they reject commands meant for the whole range. */
export interface SplitRange {
  readonly left: Descriptor
  readonly right: Descriptor
}

/** `joint` also covers a replica that is being replaced on its own node. */
export type SplitRefusal = 'epoch' | 'joint' | 'merging' | 'key' | 'replicas'

/** Called before a split is proposed, and again when it is applied. */
export function splitDescriptor(descriptor: Descriptor, command: SplitCommand): SplitRange | SplitRefusal {
  const { start, end, epoch, replicas } = descriptor
  const { key, rangeId, replicaIds } = command
  if (compareEpochs(command.epoch, epoch) !== 0) return 'epoch'
  if (replicas.some(({ type }) => type === 'incoming' || type === 'outgoing')) return 'joint'
  if (new Set(replicas.map(({ nodeId }) => nodeId)).size !== replicas.length) return 'joint'
  if (descriptor.merge !== undefined) return 'merging'
  if (key <= start || (end !== null && key >= end)) return 'key'
  if (key.length > PREFIXED_KEY_BYTES_MAX) return 'key'
  if (replicaIds.length !== replicas.length || new Set(replicaIds).size !== replicaIds.length) return 'replicas'
  const halves = { version: epoch.version + 1, confVersion: epoch.confVersion }
  const rightReplicas = replicas.map((member, i) => ({ ...member, replicaId: replicaIds[i]! }))
  return {
    left: { ...descriptor, end: key, epoch: halves },
    right: { rangeId, start: key, end, epoch: halves, replicas: rightReplicas },
  }
}
