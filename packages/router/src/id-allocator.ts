import { type Clock, CordilleraError, hasCode, ignoreMismatch, promised, Semaphore } from '@cordillera/base'
import { systemKey, type VersionedValue } from '@cordillera/ranges'
import type { Router } from './router.js'

export interface IdAllocatorDeps {
  readonly router: Pick<Router, 'get' | 'put'>
  readonly clock: Clock
  readonly name: string
  /** The first id not used when the cluster was bootstrapped. It must be the same on every node. */
  readonly first: number
}

/** Outlasts an election in the system range, like the default timeout of an HTTP request. */
const TIMEOUT_MS = 5_000

/**
 * Allocates cluster-wide unique ids by compare-and-set on the system key `next/<name>`. Calls that
 * arrive during one write share the next.
 *
 * It keeps no ids in stock, because repairs and merges rely on a later id being higher.
 */
export class IdAllocator {
  readonly #deps: IdAllocatorDeps
  readonly #writes = new Semaphore(1)
  #waiting: { count: number; first?: Promise<number> } | undefined

  constructor(deps: IdAllocatorDeps) {
    this.#deps = deps
  }

  /** Resolves to the first of `count` consecutive ids. A failure may leave a gap. */
  async allocate(count = 1): Promise<number> {
    const deadlineMs = this.#deps.clock.now() + TIMEOUT_MS
    this.#waiting ??= { count: 0 }
    const batch = this.#waiting
    const offset = batch.count
    batch.count += count
    batch.first ??= this.#writes.run(() => {
      this.#waiting = undefined
      return this.#advance(batch.count, deadlineMs)
    })
    return (await batch.first) + offset
  }

  async #advance(count: number, deadlineMs: number): Promise<number> {
    const { router, name, first } = this.#deps
    const key = systemKey('next', name)
    for (;;) {
      const known = await promised<VersionedValue | undefined>((done) => router.get(key, deadlineMs, done))
      const id = known === undefined ? first : parseId(known.value)
      const next = new TextEncoder().encode(String(id + count))
      try {
        await promised((done) => router.put(key, next, deadlineMs, done, { guard: { ifVersion: known?.version ?? 0 } }))
        return id
      } catch (error) {
        // After an unknown outcome, the ids may belong to another node.
        if (!hasCode(error, 'OUTCOME_UNKNOWN')) ignoreMismatch(error)
      }
    }
  }
}

function parseId(bytes: Uint8Array): number {
  const id = Number(new TextDecoder().decode(bytes))
  if (!Number.isSafeInteger(id) || id < 1)
    throw new CordilleraError('CORRUPT', { detail: 'the id counter is not a positive integer' })
  return id
}
