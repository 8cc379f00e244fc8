import { type CertificateName, type Clock, CordilleraError, unavailable } from '@cordillera/base'
import { AccessGrants, type Grant } from './access-grants.js'
import type { AccessRecord, User } from './access-record.js'
import { AuditLog, type AuditOptions } from './audit-log.js'

/** A user or the holder of a certificate, with the rights that they have now. */
export interface Principal {
  readonly name: string
  readonly roles: readonly string[]
  readonly grants: AccessGrants
}

export interface Credentials {
  readonly address: string
  readonly tokenHash: string | undefined
  readonly certificate: CertificateName | undefined
}

export interface AuthenticatorOptions extends AuditOptions {
  /** The function that produced the stored hashes: SHA-256 in hexadecimal. */
  readonly hashToken: (token: string) => string
}

interface KnownToken {
  readonly user: User
  readonly expiresMs: number | null
  /** Built on first use, so that loading thousands of users stays cheap. */
  principal?: Principal
}

const ALL = new AccessGrants('all')
/** No user can have these names. */
const CERTIFIED: Readonly<Record<CertificateName, Principal>> = {
  node: { name: 'certificate:node', roles: ['admin'], grants: ALL },
  admin: { name: 'certificate:admin', roles: ['admin'], grants: ALL },
}

/** A node's copy of the access record, which both ports share. A node without TLS has none. */
export class Authenticator {
  readonly audit: AuditLog
  readonly hashToken: AuthenticatorOptions['hashToken']
  /** Set while the node may have missed a revocation. Only certificates get in then. */
  isOutdated = false
  readonly #clock: Clock
  #tokens: ReadonlyMap<string, KnownToken> | undefined
  #roles: ReadonlyMap<string, readonly Grant[]> = new Map()

  constructor(options: AuthenticatorOptions) {
    this.hashToken = options.hashToken
    this.audit = new AuditLog(options)
    this.#clock = options.clock
  }

  /** Explains why the node accepts no token at present, if that is so. */
  get whyNoTokens(): string | undefined {
    if (this.#tokens === undefined) return 'the node has not read the list of users yet'
    return this.isOutdated ? 'the node cannot read the list of users, and its copy is too old' : undefined
  }

  /** Applies at once, also to open connections. */
  load({ users, roles }: AccessRecord): void {
    this.#roles = new Map(roles.map(({ name, grants }) => [name, grants]))
    this.#tokens = new Map(
      users.flatMap((user) => user.tokens.map(({ hash, expiresMs }) => [hash, { user, expiresMs }])),
    )
  }

  /** Even a bad token overrides a certificate, so that a proxy lends its rights to nobody. */
  find(credentials: Credentials): Principal | undefined {
    return this.isOutdated && credentials.tokenHash !== undefined ? undefined : this.findLastKnown(credentials)
  }

  /** Like {@link find}, but it trusts even an outdated record. */
  findLastKnown({ tokenHash, certificate }: Credentials): Principal | undefined {
    if (tokenHash === undefined) return certificate && CERTIFIED[certificate]
    const known = this.#tokens?.get(tokenHash)
    if (known === undefined) return undefined
    if (known.expiresMs !== null && known.expiresMs <= this.#clock.wallMs()) return undefined
    known.principal ??= this.#principalOf(known.user)
    return known.principal
  }

  /** Audits and explains why {@link find} has failed. */
  refuse({ tokenHash, address }: Credentials): CordilleraError {
    const { whyNoTokens } = this
    if (tokenHash !== undefined && whyNoTokens !== undefined) {
      return unavailable(`${whyNoTokens}; try another node, or use an admin certificate without a token`)
    }
    const user = this.#tokens?.get(tokenHash ?? '')?.user.name
    const fault = user === undefined ? 'is unknown or was revoked' : 'has expired'
    const detail = tokenHash === undefined ? NO_LOGIN : `the token ${fault}; get a new one with cordillera user token`
    this.audit.refuse('login-refused', address, { user, address, detail })
    return new CordilleraError('UNAUTHENTICATED', { detail })
  }

  #principalOf({ name, roles }: User): Principal {
    const grants = roles.includes('admin')
      ? ALL
      : new AccessGrants(roles.flatMap((role) => this.#roles.get(role) ?? []))
    return { name, roles, grants }
  }
}

const NO_LOGIN =
  'log in with a token (--token-file, tokenFile, or Authorization: Bearer) or with a valid admin certificate'
