import type { IncomingHttpHeaders } from 'node:http'
import { CLIENT_IDS_FROM, type CordilleraError, type NodeId } from '@cordillera/base'
import type { Login } from '@cordillera/ranges'
import type { HandshakeRefusal } from './hello.js'

/** A client sends both parts in the headers of its WebSocket upgrade. */
export interface ClientToken {
  /** The client's id must be `clientIdOf(sessionSecret)`. */
  readonly sessionSecret: string
  /** Returns the current token. Must not throw. */
  read(): string
}

export const SESSION_HEADER = 'cordillera-session'

export function loginHeaders(token: ClientToken | undefined): Record<string, string> {
  return token === undefined ? {} : { authorization: `Bearer ${token.read()}`, [SESSION_HEADER]: token.sessionSecret }
}

/** Admits a client with a valid login. With a token, it must also prove that the id is its own. */
export function decideLogin(login: Login, client: NodeId, headers: IncomingHttpHeaders): HandshakeRefusal | undefined {
  const refusal = refuseUser(login)
  if (refusal !== undefined) return refusal
  if (!login.hasToken || clientIdOf(String(headers[SESSION_HEADER])) === client) return undefined
  return { reason: 'login', detail: "the client's id does not match its session secret" }
}

export function refuseUser(login: Login): HandshakeRefusal | undefined {
  try {
    login.requireUser()
    return undefined
  } catch (error) {
    return { reason: 'login', detail: (error as CordilleraError).message }
  }
}

/**
 * A client's id names its dedup session, its transactions and its snapshots. It derives from a
 * secret, so seeing it in a log is not enough to take it over. The hash is slow because an id
 * has only 52 bits.
 */
export function clientIdOf(sessionSecret: string): NodeId {
  // An import would add milliseconds to every `open()`.
  const { pbkdf2Sync } = process.getBuiltinModule('node:crypto')
  const hash = pbkdf2Sync(sessionSecret, 'cordillera session', 1_024, 8, 'sha256')
  return CLIENT_IDS_FROM + Number(hash.readBigUInt64BE() >> 12n)
}
