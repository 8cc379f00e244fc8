import { mkdir, readdir, readFile, rename, unlink, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { IDENTITY_FILE, makeRoomToOpen, readProtocol } from '@cordillera/node'
import type { StateEngine } from '@cordillera/storage'
import { causeChain, messageOf } from '../errors.js'
import { backupPath } from '../leveldb/copy-database.js'
import { NodeDisk } from '../platform/node-disk.js'
import { release } from '../version.js'

/**
 * A node's data directory: the identity files, `state/` (LevelDB) and `log/` (the Raft log).
 *
 * LevelDB's lock protects the whole directory, and the kernel releases it when the process exits.
 * `run/owner.json` only serves to name the lock holder in error messages.
 */
export class DataDirectory {
  readonly identityDisk: NodeDisk
  readonly logDisk: NodeDisk
  readonly #path: string
  readonly #openEngine: OpenEngine
  #engine: EngineOrDamage

  private constructor(
    path: string,
    identityDisk: NodeDisk,
    logDisk: NodeDisk,
    openEngine: OpenEngine,
    engine: EngineOrDamage,
  ) {
    this.#path = path
    this.identityDisk = identityDisk
    this.logDisk = logDisk
    this.#openEngine = openEngine
    this.#engine = engine
  }

  /** Creates the directory if necessary, and locks it. */
  static async take(path: string, owner: OwnerAddresses, openEngine: OpenEngine): Promise<DataDirectory> {
    try {
      const identityDisk = await NodeDisk.open(path)
      await readProtocol(identityDisk, release)
      const logDisk = await NodeDisk.open(join(path, LOG))
      await makeRoomToOpen(identityDisk)
      // If there is an identity or a log, a missing state database means damage.
      const mayCreate = !(await identityDisk.list()).includes(IDENTITY_FILE) && (await logDisk.list()).length === 0
      const engine = await openEngine(join(path, STATE), { mayCreate }).catch((error) => {
        if (error instanceof CordilleraError && error.code === 'STATE_DAMAGED') return error
        throw error
      })
      // The node must start even if the disk is too full for this file.
      await writeOwner(path, owner).catch(() => undefined)
      await identityDisk.syncDirectory()
      return new DataDirectory(path, identityDisk, logDisk, openEngine, engine)
    } catch (error) {
      throw await directoryError(path, error)
    }
  }

  /** Whether a node has used the directory before, even if its state database is gone. */
  static async exists(path: string): Promise<boolean> {
    const names = await readdir(path).catch((): string[] => [])
    return names.includes(STATE) || names.includes(IDENTITY_FILE)
  }

  /** Rejects with `STATE_DAMAGED`. With `replace`, first swaps in an empty database. */
  async openEngine({ replace }: { readonly replace: boolean }): Promise<StateEngine> {
    if (replace) this.#engine = await this.#replaceEngine()
    if (this.#engine instanceof CordilleraError) throw this.#engine
    return this.#engine
  }

  /** Releases the lock last, so that a failed node cannot write under the next owner. */
  async close(): Promise<void> {
    await this.logDisk.closeFiles()
    await this.identityDisk.closeFiles()
    await unlink(join(this.#path, RUN, OWNER)).catch(() => {})
    await this.#closeEngine()
  }

  async #closeEngine(): Promise<void> {
    if (!(this.#engine instanceof CordilleraError)) await this.#engine.close()
  }

  /** The main lock is free meanwhile. A second one keeps other processes from doing the same. */
  async #replaceEngine(): Promise<StateEngine> {
    const state = join(this.#path, STATE)
    const lock = await this.#openEngine(join(this.#path, RUN, 'replacing'), { mayCreate: true })
    try {
      await this.#closeEngine()
      await rename(state, backupPath(state)).catch((error) => {
        if (error.code !== 'ENOENT') throw error
      })
      await this.identityDisk.syncDirectory()
      return await this.#openEngine(state, { mayCreate: true })
    } catch (error) {
      throw await directoryError(this.#path, error)
    } finally {
      await lock.close()
    }
  }
}

type EngineOrDamage = StateEngine | CordilleraError
export type OpenEngine = (path: string, options: { readonly mayCreate: boolean }) => Promise<StateEngine>

/** Both are empty for a standalone node. */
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
/** A subdirectory, so that the owner file is not mistaken for an identity file. */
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

async function directoryError(path: string, error: unknown): Promise<CordilleraError> {
  if (error instanceof CordilleraError && error.code !== 'DIRECTORY_IN_USE') return error
  if (causeChain(error).some(({ code }) => code === 'LEVEL_LOCKED' || code === 'DIRECTORY_IN_USE')) {
    const owner = await tryReadOwner(path)
    const who =
      owner === undefined
        ? 'another process'
        : `process ${owner.pid} on ${owner.host} (since ${owner.started}${addressesOf(owner)})`
    const detail = `${path} is in use by ${who}; stop it, or choose another directory`
    return new CordilleraError('DIRECTORY_IN_USE', { detail, details: { path, ...owner }, cause: error })
  }
  const reason = messageOf(error)
  return new CordilleraError('DIRECTORY_INVALID', { detail: `${path} cannot be used: ${reason}`, cause: error })
}

function addressesOf({ http, peer }: OwnerAddresses): string {
  return http === '' && peer === '' ? ', embedded' : `, HTTP at ${http}, peers at ${peer}`
}
