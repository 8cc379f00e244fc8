import type { Key, Version } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { keyspacePrefix, type VersionedValue, type WriteGuard } from '@cordillera/ranges'

/** A key's value as text. An absent key has version 0 and the value null. */
export interface Seen {
  readonly version: Version
  readonly value: string | null
}

type Gateway = Pick<CordilleraNode, 'router'>

export const PREFIX = keyspacePrefix('default')

/** Scans the default keyspace at a fresh snapshot. */
export const FULL_SCAN = {
  start: PREFIX,
  end: `${PREFIX}\xff`,
  reverse: false,
  limit: 1_000,
  bytesMax: 1 << 20,
  values: true,
  at: 0,
}

export function seenOf(found: VersionedValue | undefined): Seen {
  return { version: found?.version ?? 0, value: found === undefined ? null : Buffer.from(found.value).toString() }
}

export function get({ router }: Gateway, key: Key, deadlineMs: number): Promise<Seen> {
  return new Promise((resolve, reject) => {
    router.get(key, deadlineMs, (error, found) => (error ? reject(error) : resolve(seenOf(found))))
  })
}

export function put({ router }: Gateway, key: Key, value: string, deadlineMs: number, guard: WriteGuard) {
  return new Promise<Version>((resolve, reject) => {
    router.put(key, Buffer.from(value), deadlineMs, (error, at) => (error ? reject(error) : resolve(at)), guard)
  })
}
