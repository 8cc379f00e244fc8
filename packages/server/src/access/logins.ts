import type { Socket } from 'node:net'
import { certificateName } from '@cordillera/base'
import { type Authenticator, type BuiltInRole, Login } from '@cordillera/ranges'

/** The sender of a request. An `IncomingMessage` fits. */
export interface Caller {
  readonly socket: Socket
  readonly headers: { readonly authorization?: string | undefined }
}

/** `anybody` needs no login, and `user` needs a valid one. The others name a role. */
export type Audience = 'anybody' | 'user' | BuiltInRole

/** Remembers each connection's last login, because most repeat their `Authorization` header. */
export class Logins {
  readonly #authenticator: Authenticator
  readonly #last = new WeakMap<Socket, { readonly authorization: string | undefined; readonly login: Login }>()

  constructor(authenticator: Authenticator) {
    this.#authenticator = authenticator
  }

  /** The login may be invalid. */
  of({ socket, headers: { authorization } }: Caller): Login {
    const last = this.#last.get(socket)
    if (last !== undefined && last.authorization === authorization) return last.login
    const address = socket.remoteAddress ?? 'unknown'
    const login = new Login(this.#authenticator, { address, authorization, certificate: certificateName(socket) })
    this.#last.set(socket, { authorization, login })
    return login
  }

  /** The user of the connection's latest request, if that login is valid. */
  userOf(socket: Socket): string | undefined {
    return this.#last.get(socket)?.login.user
  }

  /** Throws unless the caller belongs to the audience. */
  authorize(caller: Caller, audience: Audience, operation = ''): void {
    if (audience === 'user') this.of(caller).requireUser()
    else if (audience !== 'anybody') this.of(caller).requireRole(audience, operation)
  }
}
