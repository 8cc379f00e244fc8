import type { Socket } from 'node:net'
import { certificateName } from '@cordillera/base'
import { type Authenticator, type BuiltInRole, Login } from '@cordillera/ranges'
import { ConnectionQuotas } from './connection-quotas.js'

/** The sender of a request. An `IncomingMessage` fits. */
export interface Caller {
  readonly socket: Socket
  readonly headers: { readonly authorization?: string | undefined }
}

/** `anybody` needs no login, and `user` needs a valid one. The others name a role. */
export type Audience = 'anybody' | 'user' | BuiltInRole

interface LastLogin {
  readonly authorization: string | undefined
  readonly login: Login
  hasSlot: boolean
}

/** Remembers each connection's last login, because most repeat their `Authorization` header. */
export class LoginCache {
  readonly quotas: ConnectionQuotas
  readonly #authenticator: Authenticator
  readonly #last = new WeakMap<Socket, LastLogin>()

  constructor(authenticator: Authenticator, connectionsMax: number) {
    this.quotas = new ConnectionQuotas(connectionsMax)
    this.#authenticator = authenticator
  }

  /** The login may be invalid. */
  of(caller: Caller): Login {
    return this.#lastOf(caller).login
  }

  #lastOf({ socket, headers: { authorization } }: Caller): LastLogin {
    const last = this.#last.get(socket)
    if (last !== undefined && last.authorization === authorization) return last
    const address = socket.remoteAddress ?? 'unknown'
    const login = new Login(this.#authenticator, { address, authorization, certificate: certificateName(socket) })
    const next = { authorization, login, hasSlot: false }
    this.#last.set(socket, next)
    return next
  }

  /** The user of the connection's latest request, if that login is valid. */
  userOf(socket: Socket): string | undefined {
    return this.#last.get(socket)?.login.user
  }

  /** Throws unless the caller belongs to the audience, and the user may have this connection. */
  authorize(caller: Caller, audience: Audience, operation = ''): void {
    if (audience === 'anybody') return
    const last = this.#lastOf(caller)
    if (audience === 'user') last.login.requireUser()
    else last.login.requireRole(audience, operation)
    if (last.hasSlot) return
    this.quotas.claim(caller.socket, last.login.user!)
    last.hasSlot = true
  }
}
