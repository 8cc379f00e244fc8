import { CordilleraError } from '@cordillera/base'
import { type Infer, parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { bootstrapDocumentSchema, hex128, isInitialNode, locationSchema, shortText } from './bootstrap-document.js'

// The JSON messages between a joining node and the cluster. Anyone can send them, so they are
// bounded and validated.

const FORMAT = 1
/**
 * The size of the largest request that is parsed. Anyone can send one, and a valid request has only
 * a few short texts.
 */
const REQUEST_BYTES_MAX = 16 << 10
/** The most members that a message may list. The node registry has the same limit. */
const MEMBERS_MAX = 10_000

/** The address of one incarnation of a node. */
export type NodeAddress = Infer<typeof member>
const member = v.object({ nodeId: schema.nodeId, incarnation: schema.id, peerAddress: shortText })
export const membersSchema = v.pipe(v.array(member), v.maxLength(MEMBERS_MAX))

export type JoinRequest = Infer<typeof requestSchema>
const requestSchema = v.object({
  /** The joiner stores its token durably. The same token always gets the same node id. */
  token: hex128,
  /** Set once the sender has stored the bootstrap document of this cluster. */
  clusterId: v.optional(hex128),
  /** Set by a member that expects this node at the address. */
  seeks: v.optional(schema.id),
  /**
   * Set if the sender will bootstrap a cluster unless it finds one. Says what gave it that role.
   */
  bootstraps: v.optional(v.picklist(['init', 'list'])),
  /** The newest protocol that the sender reads. Probes omit it. */
  newest: v.optional(schema.id),
  ...locationSchema.entries,
})

export type JoinReply = Infer<typeof replySchema>
const replySchema = v.pipe(
  v.variant('kind', [
    // Ask again later.
    v.object({ kind: v.literal('wait') }),
    // Ask another node. This one belongs to a cluster that is being bootstrapped.
    v.object({ kind: v.literal('not-bootstrap-node') }),
    // Ask another node. This one has never had a cluster, and looks for one at these addresses.
    v.object({ kind: v.literal('empty'), addresses: v.array(shortText) }),
    // Store the document, which lists you as `nodeId`.
    v.object({ kind: v.literal('document'), nodeId: schema.nodeId, document: bootstrapDocumentSchema }),
    // All initial nodes have stored the document, so start. `member` is the answering node.
    v.object({ kind: v.literal('begin'), member }),
    // The cluster already exists. Join it as `nodeId`, which the document does not list.
    v.object({ kind: v.literal('member'), nodeId: schema.nodeId, document: bootstrapDocumentSchema, member }),
  ]),
  v.check((reply) => reply.kind !== 'document' || isInitialNode(reply.document, reply.nodeId)),
  v.check((reply) => reply.kind !== 'member' || !isInitialNode(reply.document, reply.nodeId)),
)

const envelope = v.looseObject({ join: v.literal(FORMAT) })

export function encodeJoinMessage(message: JoinRequest | JoinReply): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ join: FORMAT, ...message }))
}

export function decodeJoinRequest(bytes: Uint8Array): JoinRequest {
  if (bytes.length <= REQUEST_BYTES_MAX) return decode(requestSchema, bytes)
  throw new CordilleraError('BAD_REQUEST', { detail: 'the join message is too large' })
}

export function decodeJoinReply(bytes: Uint8Array): JoinReply {
  return decode(replySchema, bytes)
}

function decode<T>(messageSchema: v.GenericSchema<unknown, T>, bytes: Uint8Array): T {
  let value: unknown
  try {
    value = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
  } catch (cause) {
    throw new CordilleraError('BAD_REQUEST', { detail: 'the message is not JSON', cause })
  }
  if (v.is(envelope, value)) return parse(messageSchema, value, 'BAD_REQUEST', 'join message')
  throw new CordilleraError('BAD_REQUEST', { detail: 'the join message has an unknown format' })
}
