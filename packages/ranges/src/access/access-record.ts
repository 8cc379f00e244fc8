import type { NodeId } from '@cordillera/base'
import type { Grant } from './access-grants.js'

/** All users and roles of a cluster. It is one row of the system range. */
export interface AccessRecord {
  readonly users: readonly User[]
  readonly roles: readonly Role[]
}

export interface User {
  readonly name: string
  readonly roles: readonly string[]
  readonly tokens: readonly StoredToken[]
}

export interface Role {
  readonly name: string
  readonly grants: readonly Grant[]
}

/** The token itself is never stored. Times are by the wall clock. */
export interface StoredToken {
  readonly hash: string
  readonly createdMs: number
  readonly expiresMs: number | null
}

/** `admin` may do everything. `viewer` may see the state of the cluster, but no values. */
export const BUILT_IN_ROLES = ['admin', 'viewer'] as const
export type BuiltInRole = (typeof BUILT_IN_ROLES)[number]

export type AccessChange =
  | { readonly action: 'set-user'; readonly user: string; readonly roles: readonly string[] }
  | { readonly action: 'remove-user'; readonly user: string }
  | { readonly action: 'create-token'; readonly user: string; readonly token: StoredToken }
  /** Without an id, it revokes all tokens of the user. */
  | { readonly action: 'revoke-tokens'; readonly user: string; readonly tokenId?: string | undefined }
  | ({ readonly action: 'grant'; readonly role: string } & Grant)
  | ({ readonly action: 'revoke'; readonly role: string } & Pick<Grant, 'keyspace' | 'prefix'>)
  | { readonly action: 'remove-role'; readonly role: string }

export interface AccessStore {
  read(): Promise<AccessRecord>
  /** Resolves to the nodes that have not confirmed the change. It is in force on all others. */
  change(change: AccessChange): Promise<readonly NodeId[]>
}
