import { badRequest, Cancellation, type Version } from '@cordillera/base'
import { AbstractSnapshot } from 'abstract-level'
import { noSyncRead } from '../level-error.js'
import { abort, unlessCancelled } from '../waiting.js'
import type { DatabaseStore, OpenSnapshot } from './database-store.js'

/** The snapshot of an iterator, or of another read. */
export interface IteratorSnapshot {
  /** 0 until the version is known. */
  readonly openVersion: Version
  version(cancellation: Cancellation | undefined): Promise<Version>
  close(): Promise<void> | undefined
}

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
  /** The version, if it was known from the start. Otherwise 0. */
  readonly #syncVersion: Version

  constructor(options: object, store: DatabaseStore, open: (closing: Cancellation) => Promise<OpenSnapshot>) {
    super(options)
    this.source = store.source
    const opened = store.direct?.tryOpenSnapshot()
    if (opened !== undefined) {
      this.#snapshot = new OpenedSnapshot(opened)
      this.#outcome = this.#syncVersion = opened.version
      return
    }
    const early = store.openSnapshotSync?.()
    const opening = early === undefined ? open(this.#closing) : confirmed(early, open(this.#closing))
    this.#syncVersion = early?.version ?? 0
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

  /** @internal */
  get openVersion(): Version {
    return this.#snapshot.openVersion
  }

  /** Throws instead of waiting. The newest state is no substitute, because it may yet change. */
  versionSync(): Version {
    if (typeof this.#outcome !== 'number') throw this.#outcome
    const version = this.#outcome || this.#syncVersion
    if (version === 0) throw noSyncRead('the snapshot is still waiting for its version')
    return version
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

/** Resolves to the snapshot of `openSnapshotSync` once all reads may use it. */
async function confirmed(early: OpenSnapshot, later: Promise<OpenSnapshot>): Promise<OpenSnapshot> {
  try {
    const proof = await later
    proof.close()
    return early
  } catch (error) {
    early.close()
    throw error
  }
}

export interface SnapshotOption {
  readonly snapshot?: unknown
}

/** Wraps a snapshot that is still opening. The caller must close it. */
export function ownSnapshot(opening: Promise<OpenSnapshot>): IteratorSnapshot {
  const version = opening.then((opened) => {
    snapshot.openVersion = opened.version
    return opened.version
  })
  // Only readers see a failure, through `version()`.
  version.catch(ignore)
  const snapshot = {
    openVersion: 0,
    version: (cancellation: Cancellation | undefined) => unlessCancelled(cancellation, version),
    close: () => opening.then((opened) => void opened.close(), ignore),
  }
  return snapshot
}

/** Like {@link ownSnapshot}, for a snapshot that is open. */
export class OpenedSnapshot implements IteratorSnapshot {
  readonly openVersion: Version
  readonly #snapshot: OpenSnapshot

  constructor(snapshot: OpenSnapshot) {
    this.openVersion = snapshot.version
    this.#snapshot = snapshot
  }

  version(): Promise<Version> {
    return Promise.resolve(this.openVersion)
  }

  close(): undefined {
    this.#snapshot.close()
  }
}

function ignore(): void {}

/** Wraps the caller's snapshot, and leaves it open. A foreign snapshot fails on first use. */
export function borrowSnapshot({ snapshot }: SnapshotOption, { source }: DatabaseStore): IteratorSnapshot | undefined {
  if (snapshot === undefined || snapshot === null) return undefined
  const isOwn = snapshot instanceof DatabaseSnapshot && snapshot.source === source
  return {
    openVersion: isOwn ? snapshot.openVersion : 0,
    version: (cancellation) => (isOwn ? snapshot.version(cancellation) : Promise.reject(foreignSnapshot())),
    close: () => undefined,
  }
}

/**
 * Keeps the caller's snapshot open during a read, as `abstract-level` does for its own methods.
 * Rejects with `LEVEL_SNAPSHOT_NOT_OPEN` if the snapshot is closed.
 */
export async function holdingSnapshot<Result>(
  { snapshot }: SnapshotOption,
  read: () => Promise<Result>,
): Promise<Result> {
  if (!(snapshot instanceof DatabaseSnapshot)) return read()
  snapshot.ref()
  return read().finally(() => snapshot.unref())
}

/** The version for a read that cannot wait, or 0 for the newest state. */
export function versionSync({ snapshot }: SnapshotOption, { source }: DatabaseStore): Version {
  if (snapshot === undefined || snapshot === null) return 0
  if (snapshot instanceof DatabaseSnapshot && snapshot.source === source) return snapshot.versionSync()
  throw foreignSnapshot()
}

function foreignSnapshot(): Error {
  return badRequest('the snapshot must belong to this database, or to another keyspace at the same location')
}

/** A placeholder for reads of an empty span. */
export const NO_SNAPSHOT: IteratorSnapshot = {
  openVersion: 0,
  version: () => Promise.reject(new Error('an empty span needs no snapshot')),
  close: () => undefined,
}
