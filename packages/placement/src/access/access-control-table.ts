import { type Clock, type NodeId, Semaphore, type Version } from '@cordillera/base'
import {
  type AccessChange,
  type AccessRecord,
  type AccessStore,
  type Authenticator,
  systemKey,
} from '@cordillera/ranges'
import type { SystemTable, TableRow } from '@cordillera/router'
import { parse } from '@cordillera/rpc'
import * as v from 'valibot'
import { retryOnConflict } from '../tables/retry-on-conflict.js'
import type { SystemRowRefresher } from '../tables/system-row-refresher.js'
import { changeAccess, checkAccess } from './access-rules.js'

export interface AccessControlTableDeps {
  readonly table: SystemTable
  readonly clock: Clock
  readonly rows: SystemRowRefresher
  readonly authenticator: Authenticator | undefined
}

export const ACCESS_KEY = systemKey('access')
const TOPIC = 'access'
/**
 * How long a node trusts the record that it has read. It reads it every ten seconds, so this leaves
 * time for several elections in the system range.
 */
const TRUSTED_MS = 30_000

const token = v.object({ hash: v.string(), createdMs: v.number(), expiresMs: v.nullable(v.number()) })
const grant = v.object({
  access: v.picklist(['read', 'write']),
  keyspace: v.string(),
  prefix: v.string(),
  wholeParts: v.optional(v.boolean()),
})
const recordSchema = v.object({
  users: v.array(v.object({ name: v.string(), roles: v.array(v.string()), tokens: v.array(token) })),
  roles: v.array(v.object({ name: v.string(), grants: v.array(grant) })),
})

/** Stores the access record, and keeps this node's authenticator up to date. */
export class AccessControlTable implements AccessStore {
  readonly #deps: AccessControlTableDeps
  #loadedVersion: Version | undefined
  /** When the last successful read began, by `upMs`, which counts pauses. Infinite before it. */
  #readAtMs = Number.POSITIVE_INFINITY
  /** Changes through this node take turns, so that they do not use up each other's retries. */
  readonly #writes = new Semaphore(1)

  constructor(deps: AccessControlTableDeps) {
    this.#deps = deps
    const { rows, authenticator } = deps
    if (authenticator !== undefined) rows.watch(TOPIC, () => this.#load(authenticator))
  }

  async read(): Promise<AccessRecord> {
    return recordIn(await this.#deps.table.get(ACCESS_KEY))
  }

  async change(change: AccessChange): Promise<readonly NodeId[]> {
    const { table } = this.#deps
    const write = async (): Promise<void> => {
      const row = await table.get(ACCESS_KEY)
      await table.put(ACCESS_KEY, changeAccess(recordIn(row), change), row?.version ?? 0)
    }
    await this.#writes.run(() => retryOnConflict(write))
    return this.announce()
  }

  /** Puts a written record into force. Resolves to the nodes that have not confirmed it. */
  async announce(): Promise<readonly NodeId[]> {
    const { rows, authenticator } = this.#deps
    return authenticator === undefined ? [] : rows.announce(TOPIC)
  }

  /** The node may have missed a revocation while the link was down. */
  onLinkUp(): void {
    this.#deps.rows.refresh(TOPIC)
  }

  /** A tick ends the trust, so that no request has to read the clock for it. */
  onSecond(): void {
    const { authenticator, rows } = this.#deps
    if (authenticator === undefined || authenticator.isOutdated || this.#isTrusted()) return
    authenticator.isOutdated = true
    // After a pause of the process, the next poll may be seconds away.
    rows.refresh(TOPIC)
  }

  #isTrusted(): boolean {
    return this.#deps.clock.upMs() - this.#readAtMs < TRUSTED_MS
  }

  async #load(authenticator: Authenticator): Promise<void> {
    const beganMs = this.#deps.clock.upMs()
    const row = await this.#deps.table.get(ACCESS_KEY)
    const version = row?.version ?? 0
    if (version !== this.#loadedVersion) authenticator.load(recordIn(row))
    this.#loadedVersion = version
    this.#readAtMs = beganMs
    authenticator.isOutdated = !this.#isTrusted()
  }
}

/** Throws `CORRUPT` unless the commands could have built the record. */
export function checkAccessRecord(value: unknown): AccessRecord {
  const record = parse(recordSchema, value, 'CORRUPT', 'access record')
  checkAccess(record)
  return record
}

function recordIn(row: TableRow | undefined): AccessRecord {
  return row === undefined ? { users: [], roles: [] } : parse(recordSchema, row.value, 'CORRUPT', 'access record')
}
