import { badRequest, Cancellation, type Version } from '@cordillera/base'
import { AbstractSnapshot } from 'abstract-level'
import type { DatabaseStore, OpenSnapshot } from '../store/database-store.js'
import { abort, unlessCancelled } from '../waiting.js'
import type { IteratorSnapshot } from './database-iterator.js'

/** The published types of `abstract-level` omit the constructor. */
const Snapshot: new (options: object) => AbstractSnapshot = AbstractSnapshot

/**
 * The result of `db.snapshot()`. It sees all writes acknowledged before the call, and no later
 * write of its own database. The versions that it sees are kept until it is closed.
 */
export class DatabaseSnapshot extends Snapshot {
  readonly source: object
  readonly #snapshot: IteratorSnapshot
  readonly #closing = new Cancellation()
  /** The reads that wait for the snapshot to open. */
  #readers: Promise<Version>[] = []
  #outcome: Version | Error = 0

  constructor(options: object, source: object, open: (closing: Cancellation) => Promise<OpenSnapshot>) {
    super(options)
    const opening = open(this.#closing)
    this.source = source
    this.#snapshot = ownSnapshot(opening)
    opening.then(
      ({ version }) => {
        this.#outcome = version
        this.#readers = []
      },
      (error) => {
        this.#outcome = error
      },
    )
  }

  /** 0 while the snapshot opens. Later writes wait meanwhile, so it equals the newest state. */
  versionSoFar(): Version {
    if (typeof this.#outcome !== 'number') throw this.#outcome
    return this.#outcome
  }

  version(cancellation: Cancellation | undefined): Promise<Version> {
    const version = this.#snapshot.version(cancellation)
    if (this.#outcome === 0) this.#readers.push(version)
    return version
  }

  /** In an outage, a snapshot that is still opening must not delay this for nobody's sake. */
  async _close(): Promise<void> {
    await Promise.allSettled(this.#readers)
    abort(this.#closing)
    return this.#snapshot.close()
  }
}

export interface SnapshotOption {
  readonly snapshot?: unknown
}

/** Wraps a snapshot that is still opening. The caller must close it. */
export function ownSnapshot(opening: Promise<OpenSnapshot>): IteratorSnapshot {
  const version = opening.then(({ version }) => version)
  // Only readers see a failure, through `version()`.
  version.catch(ignore)
  return {
    version: (cancellation) => unlessCancelled(cancellation, version),
    close: () => opening.then((snapshot) => void snapshot.close(), ignore),
  }
}

function ignore(): void {}

/**
 * Wraps the caller's snapshot, and leaves it open. A foreign snapshot fails on first use, not here,
 * because `abstract-level` cannot close a database after `keys()` has thrown.
 */
export function borrowSnapshot({ snapshot }: SnapshotOption, { source }: DatabaseStore): IteratorSnapshot | undefined {
  if (snapshot === undefined || snapshot === null) return undefined
  const isOwn = snapshot instanceof DatabaseSnapshot && snapshot.source === source
  return {
    version: (cancellation) => (isOwn ? snapshot.version(cancellation) : Promise.reject(foreignSnapshot())),
    close: async () => {},
  }
}

/** The version for a read that cannot wait, or 0 for the newest state. */
export function versionSoFar({ snapshot }: SnapshotOption, { source }: DatabaseStore): Version {
  if (snapshot === undefined || snapshot === null) return 0
  if (snapshot instanceof DatabaseSnapshot && snapshot.source === source) return snapshot.versionSoFar()
  throw foreignSnapshot()
}

function foreignSnapshot(): Error {
  return badRequest('the snapshot must belong to this database, or to another keyspace at the same location')
}

/** A placeholder for reads of an empty span. */
export const NO_SNAPSHOT: IteratorSnapshot = {
  version: () => Promise.reject(new Error('an empty span needs no snapshot')),
  close: async () => {},
}
