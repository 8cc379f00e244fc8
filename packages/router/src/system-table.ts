import { type Clock, type Key, prefixEnd, promised, type Version } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { Router } from './router.js'

export interface SystemTableDeps {
  readonly router: Pick<Router, 'get' | 'put' | 'delete' | 'scan'>
  readonly clock: Clock
}

export interface TableRow {
  readonly key: Key
  readonly version: Version
  /** Not validated. Undefined if the row is not JSON. */
  readonly value: unknown
}

/** Outlasts an election in the system range, like the default timeout of an HTTP request. */
const TIMEOUT_MS = 5_000
/** A list is one page, and leaves out further rows. The node registry has the same limit. */
const ROWS_MAX = 10_000
/** Over 1 KiB for each of those rows. */
const BYTES_MAX = 16 << 20

/** JSON rows in the system range. Every put is a compare-and-set, so no update is lost. */
export class SystemTable {
  readonly #deps: SystemTableDeps

  constructor(deps: SystemTableDeps) {
    this.#deps = deps
  }

  async get(key: Key): Promise<TableRow | undefined> {
    const { router, clock } = this.#deps
    const found = await promised<VersionedValue | undefined>((done) => router.get(key, clock.now() + TIMEOUT_MS, done))
    return found && { key, version: found.version, value: tryParseJson(found.value) }
  }

  /** Resolves to the new version. Pass 0 as `ifVersion` to create the row. */
  put(key: Key, value: unknown, ifVersion: Version): Promise<Version> {
    const { router, clock } = this.#deps
    const bytes = new TextEncoder().encode(JSON.stringify(value))
    return promised((done) => router.put(key, bytes, clock.now() + TIMEOUT_MS, done, { guard: { ifVersion } }))
  }

  async delete(key: Key): Promise<void> {
    const { router, clock } = this.#deps
    await promised((done) => router.delete(key, clock.now() + TIMEOUT_MS, done))
  }

  async list(prefix: Key): Promise<TableRow[]> {
    const { router, clock } = this.#deps
    const span = { start: prefix, end: prefixEnd(prefix)! }
    const plan = { ...span, reverse: false, limit: ROWS_MAX, bytesMax: BYTES_MAX, values: true, at: 0 }
    const { entries } = await router.scan({ skipsSnapshot: true, ...plan }, clock.now() + TIMEOUT_MS)
    return entries.map(({ key, version, value }) => ({ key, version, value: tryParseJson(value) }))
  }
}

export function tryParseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(bytes))
  } catch {
    return undefined
  }
}
