import { mkdir, readdir, readFile, rename, unlink, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { IDENTITY_FILE, makeRoomToOpen } from '@cordillera/node'
import type { Disk, StateEngine } from '@cordillera/storage'
import { NodeDisk } from '../platform/node-disk.js'

/**
 * A node's data directory: `state/` (the state database), `log/` (segments of the Raft log), the identity's files, and
 * `run/owner.json`, which tells people which process uses it.
 *
 * Exclusivity comes from the state database's own lock, which the kernel releases with the process, however it ends.
 * The owner file is written after the lock is taken; it informs and decides nothing.
 */
export class DataDirectory {
  readonly identityDisk: Disk
  readonly logDisk: Disk
  readonly #path: string
  readonly #openEngine: OpenEngine
  /** The error, if the state database cannot be opened. */
  #engine: StateEngine | CordilleraError

  private constructor(parts: {
    readonly path: string
    readonly openEngine: OpenEngine
    readonly engine: StateEngine | CordilleraError
    readonly identityDisk: Disk
    readonly logDisk: Disk
  }) {
    this.#path = parts.path
    this.#openEngine = parts.openEngine
    this.#engine = parts.engine
    this.identityDisk = parts.identityDisk
    this.logDisk = parts.logDisk
  }

  /**
   * Makes the directory where it is missing, and takes it. Throws DIRECTORY_IN_USE with the process that has it, or
   * DIRECTORY_INVALID when it cannot be used.
   */
  static async take(path: string, owner: OwnerAddresses, openEngine: OpenEngine): Promise<DataDirectory> {
    try {
      const identityDisk = await NodeDisk.open(path)
      const logDisk = await NodeDisk.open(join(path, LOG))
      await makeRoomToOpen(identityDisk)
      // A directory with an identity or a log must have a state database as well. If it is missing,
      // that is damage.
      const mayCreate = !(await identityDisk.list()).includes(IDENTITY_FILE) && (await logDisk.list()).length === 0
      const engine = await openEngine(join(path, STATE), { mayCreate }).catch((error) => {
        if (error instanceof CordilleraError && error.code === 'STATE_DAMAGED') return error
        throw error
      })
      // The owner file only informs, so the node starts even if the disk is too full for it.
      await writeOwner(path, owner).catch(() => undefined)
      await identityDisk.syncDirectory()
      return new DataDirectory({ path, openEngine, engine, identityDisk, logDisk })
    } catch (error) {
      throw await refusal(path, error)
    }
  }

  /** Whether a node has used the directory before, even if its state database is gone. */
  static async exists(path: string): Promise<boolean> {
    const names = await readdir(path).catch((): string[] => [])
    return names.includes(STATE) || names.includes(IDENTITY_FILE)
  }

  /**
   * The state database. Rejects with `STATE_DAMAGED` when it cannot be opened. `anew`: renames it
   * and creates an empty one.
   */
  async openEngine({ anew }: { readonly anew: boolean }): Promise<StateEngine> {
    if (anew) this.#engine = await this.#replaceEngine()
    if (this.#engine instanceof CordilleraError) throw this.#engine
    return this.#engine
  }

  /** Gives back the lock. */
  async closeEngine(): Promise<void> {
    if (!(this.#engine instanceof CordilleraError)) await this.#engine.close()
  }

  /**
   * The database's own lock is free meanwhile. A second lock keeps another process from doing the
   * same.
   */
  async #replaceEngine(): Promise<StateEngine> {
    const state = join(this.#path, STATE)
    const lock = await this.#openEngine(join(this.#path, RUN, 'replacing'), { mayCreate: true })
    try {
      await this.closeEngine()
      const aside = `${state}.damaged-${new Date().toISOString().replaceAll(/[:.]/g, '-')}`
      await rename(state, aside).catch((error) => {
        if (error.code !== 'ENOENT') throw error
      })
      await this.identityDisk.syncDirectory()
      return await this.#openEngine(state, { mayCreate: true })
    } catch (error) {
      throw await refusal(this.#path, error)
    } finally {
      await lock.close()
    }
  }

  /** Forgets who used it. The lock goes with the engine. */
  async release(): Promise<void> {
    await unlink(join(this.#path, RUN, OWNER)).catch(() => {})
  }
}

/** Rejects with `STATE_DAMAGED` when the database is damaged, or missing and not to be created. */
export type OpenEngine = (path: string, options: { readonly mayCreate: boolean }) => Promise<StateEngine>

/** For people who are refused. Both are empty where nothing listens. */
export interface OwnerAddresses {
  readonly http: string
  readonly peer: string
}

interface Owner extends OwnerAddresses {
  readonly pid: number
  readonly host: string
  readonly started: string
}

const LOG = 'log'
const STATE = 'state'
/** In a directory of its own, so that it is not taken for one of the identity's files. */
const RUN = 'run'
const OWNER = 'owner.json'

async function writeOwner(path: string, addresses: OwnerAddresses): Promise<void> {
  await mkdir(join(path, RUN), { recursive: true, mode: 0o750 })
  const owner: Owner = { pid: process.pid, host: hostname(), started: new Date().toISOString(), ...addresses }
  await writeFile(join(path, RUN, `${OWNER}.new`), `${JSON.stringify(owner)}\n`)
  await rename(join(path, RUN, `${OWNER}.new`), join(path, RUN, OWNER))
}

async function tryReadOwner(path: string): Promise<Owner | undefined> {
  try {
    const owner = JSON.parse(await readFile(join(path, RUN, OWNER), 'utf8'))
    return Number.isSafeInteger(owner.pid) ? owner : undefined
  } catch {
    return undefined
  }
}

async function refusal(path: string, error: unknown): Promise<CordilleraError> {
  if (error instanceof CordilleraError && error.code !== 'DIRECTORY_IN_USE') return error
  if (isLocked(error)) {
    const owner = await tryReadOwner(path)
    const who =
      owner === undefined
        ? 'another process'
        : `process ${owner.pid} on ${owner.host} (since ${owner.started}${addressesOf(owner)})`
    const detail = `${path} is in use by ${who}; stop it, or choose another directory`
    return new CordilleraError('DIRECTORY_IN_USE', { detail, details: { path, ...owner }, cause: error })
  }
  const reason = error instanceof Error ? error.message : String(error)
  return new CordilleraError('DIRECTORY_INVALID', { detail: `${path} cannot be used: ${reason}`, cause: error })
}

function addressesOf({ http, peer }: OwnerAddresses): string {
  return http === '' && peer === '' ? ', embedded' : `, HTTP at ${http}, peers at ${peer}`
}

/** classic-level says it with the cause of its error. */
function isLocked(error: unknown): boolean {
  for (let at = error; at instanceof Error; at = at.cause) {
    const { code } = at as { code?: unknown }
    if (code === 'LEVEL_LOCKED' || code === 'DIRECTORY_IN_USE') return true
  }
  return false
}
