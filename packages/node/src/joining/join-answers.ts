import { CordilleraError } from '@cordillera/base'
import type { JoinReply } from './join-messages.js'

/** The last outcome of asking one address. */
export interface JoinAnswer {
  readonly address: string
  readonly kind: keyof typeof MEANINGS
  /** A sentence that starts with the address, and says what to check. */
  readonly detail: string
}

const MEANINGS = {
  pending: 'has not answered yet',
  unresolved: 'has a name that does not resolve: check the spelling and DNS',
  'not-listening': 'refused the connection: start that node, or check the port',
  unreachable: 'does not answer: check the port, the route and the firewall',
  'wrong-port': 'is not a peer port: use the --peer address of that node, not --http',
  'needs-tls': 'uses TLS, but this node does not',
  'no-tls': 'does not use TLS, but this node does',
  'wrong-certificate': 'and this node do not trust each other: give both a --tls-dir from the same CA',
  'other-user': 'and this node run as different Unix users',
  'other-release': 'runs an incompatible release',
  refused: 'refused this node',
  empty: 'does not belong to a cluster yet',
  waiting: 'cannot admit this node yet: its cluster is still being bootstrapped, or has no majority',
} as const

export function joinAnswer(address: string, kind: JoinAnswer['kind'], cause?: string): JoinAnswer {
  return { address, kind, detail: `${address} ${MEANINGS[kind]}${cause === undefined ? '' : ` (${cause})`}` }
}

export function answerOfReply(address: string, { kind }: JoinReply): JoinAnswer {
  return joinAnswer(address, kind === 'empty' ? 'empty' : 'waiting')
}

export function answerOfError(address: string, error: unknown): JoinAnswer {
  if (!(error instanceof CordilleraError)) return joinAnswer(address, 'unreachable', String(error))
  const cause: NodeJS.ErrnoException | undefined = error.cause instanceof Error ? error.cause : undefined
  const reason = String(error.details?.reason ?? cause?.code ?? error.code)
  // An HTTP server has answered, or a server that speaks another protocol.
  if (/^(?:HTTP_[234]|NOT_HTTP)/.test(reason)) return joinAnswer(address, 'wrong-port', reason)
  const kind = KINDS.get(reason) ?? (error.code.endsWith('_REFUSED') ? 'refused' : 'unreachable')
  return joinAnswer(address, kind, cause?.code ?? cause?.message ?? error.message.replace(`${address}: `, ''))
}

/** By the reason of a failed handshake, or by the code of an error. */
const KINDS = new Map<string, JoinAnswer['kind']>([
  ['ENOTFOUND', 'unresolved'],
  ['EAI_AGAIN', 'unresolved'],
  ['EAI_FAIL', 'unresolved'],
  ['slow-lookup', 'unresolved'],
  ['ECONNREFUSED', 'not-listening'],
  ['needs-tls', 'needs-tls'],
  ['no-tls', 'no-tls'],
  ['other-user', 'other-user'],
  ['certificate', 'wrong-certificate'],
  // The peer checks our certificate after the handshake, and its error carries no reason.
  ['HANDSHAKE_REFUSED', 'wrong-certificate'],
  ['release', 'other-release'],
  ['BAD_REQUEST', 'other-release'],
])
