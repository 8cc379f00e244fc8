import { realpathSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { inspect } from 'node:util'
import { badRequest, CordilleraError, hasCode, loadLazily } from '@cordillera/base'
import { LevelError } from '@cordillera/database'
import {
  delay,
  describeOwner,
  holdsDatabase,
  messageOf,
  PauseAwareClock,
  refuseForeignContents,
  tryReadOwner,
} from '@cordillera/runtime'
import type { Backend } from './backend.js'
import { type BackendHandle, BackendPool } from './backend-pool.js'
import { ClaimBackoff } from './claim-backoff.js'
import type { DirectorySharingClient, IfOwnerless } from './directory-sharing-client.js'
import { ReopeningBackend } from './reopening-backend.js'
import { REDIAL_MS } from './sharing/ipc-client-transport.js'
import { hasFailedToListen, tryConnect } from './sharing/local-socket.js'

export interface NodeRequest {
  readonly createIfMissing: boolean
  /** The node's other users: any process, other databases of this thread, or nobody. */
  readonly sharedWith: 'processes' | 'thread' | 'nobody'
  /** Like `start`, after a full disk or damage has stopped the node. Only for a standalone one. */
  readonly restart?: ((path: string) => Promise<Backend>) | undefined
  /** Must reject with `DIRECTORY_IN_USE` while the directory has an owner. */
  start(path: string): Promise<Backend>
}

/** The location of a database without files. SQLite has the same name for it. */
export const IN_MEMORY = ':memory:'

/**
 * How long to wait for an owner that is starting, stopping or blocked. Generous, because a start
 * may have to replay a log and verify tables.
 */
const OWNER_WAIT_MS = 30_000
const NO_ANSWER = 'it does not answer. It may be stopped, blocked or still opening; resume or end it, or try again'
const NO_SOCKET = 'it cannot create a socket there. Move the directory to a file system that supports sockets'

/** Databases with the same real path share a backend, which spares them the socket. */
const nodes = new BackendPool()

/** Starts the directory's node, or reaches it. Throws `LEVEL_LOCKED` if it cannot be shared. */
export async function useNode(location: string, request: NodeRequest): Promise<BackendHandle> {
  const path = realPath(resolve(location))
  if (!request.createIfMissing && !nodes.has(path)) await requireDatabase(path, location)
  const { sharedWith, restart } = request
  const start = async (): Promise<Backend> => {
    const first = await ownOrShare(path, request)
    if (restart === undefined) return first
    const reopen = () => requireDatabase(path, location).then(() => ownOrShare(path, { sharedWith, start: restart }))
    return new ReopeningBackend(first, reopen)
  }
  if (sharedWith !== 'nobody') return nodes.use(path, start)
  const backend = await start()
  return { backend, release: () => backend.stop() }
}

export async function requireDatabase(path: string, location: string): Promise<void> {
  if (await holdsDatabase(path)) return
  await refuseForeignContents(path)
  throw new MissingDatabaseError(location)
}

/** By default, a sharer takes over with `start` when the owner is gone. */
export async function ownOrShare(
  path: string,
  { sharedWith, start }: Omit<NodeRequest, 'createIfMissing'>,
  ifOwnerless: IfOwnerless = () => start(path),
): Promise<Backend> {
  const clock = new PauseAwareClock()
  const deadlineMs = clock.now() + OWNER_WAIT_MS
  const backoff = new ClaimBackoff()
  let refusals = 0
  while (clock.now() < deadlineMs) {
    try {
      if (backoff.isDue(clock.now())) return await start(path)
    } catch (error) {
      if (!(error instanceof CordilleraError) || error.code !== 'DIRECTORY_IN_USE') throw error
      // An unknown owner is starting or stopping, or has yet to notice that its directory is gone.
      const { pid, isShared } = error.details ?? {}
      const mayWait = pid === undefined || (isShared === true && sharedWith === 'processes')
      // The first attempt may still have seen the file of a dead owner.
      if (++refusals > 5 && !mayWait) throw locked(error)
      backoff.onRefused(clock.now())
    }
    const sharer = sharedWith === 'processes' ? await tryShare(path, ifOwnerless) : undefined
    if (sharer !== undefined) return sharer
    await delay(REDIAL_MS)
  }
  throw await unreachable(path, hasFailedToListen(path) ? NO_SOCKET : NO_ANSWER)
}

export async function tryShare(path: string, ifOwnerless: IfOwnerless): Promise<DirectorySharingClient | undefined> {
  try {
    const socket = await tryConnect(path)
    if (socket === undefined) return undefined
    socket.destroy()
    const { DirectorySharingClient } = await loadLazily(() => import('./directory-sharing-client.js'))
    return await DirectorySharingClient.connect(path, ifOwnerless, OWNER_WAIT_MS)
  } catch (error) {
    if (hasCode(error, 'UNAVAILABLE')) throw await unreachable(path, NO_ANSWER)
    throw error instanceof CordilleraError ? error : await unreachable(path, messageOf(error))
  }
}

async function unreachable(path: string, why: string): Promise<LevelError> {
  const owner = describeOwner(await tryReadOwner(path))
  return new LevelError('LEVEL_LOCKED', `${path} is in use by ${owner}, and cannot be shared: ${why}`)
}

/** Reports `DIRECTORY_IN_USE` with the code that `classic-level` uses. */
export function locked(error: CordilleraError): LevelError {
  const peer = error.details?.peer
  const hint = peer ? `. To use that node, call connect('${peer}')` : ''
  return new LevelError('LEVEL_LOCKED', error.message + hint, error)
}

export class MissingDatabaseError extends LevelError {
  /** `subject` names the directory or the keyspace. */
  constructor(readonly subject: string) {
    super('LEVEL_MISSING', `${subject} does not exist (createIfMissing is false)`)
  }
}

/** Resolves symbolic links in an absolute path that may not exist yet. */
export function realPath(path: string): string {
  try {
    return realpathSync.native(path)
  } catch {
    return dirname(path) === path ? path : join(realPath(dirname(path)), basename(path))
  }
}

/** Refuses anything but a path, and strings that would create a folder named `file:` or `~`. */
export function checkLocation(location: unknown): void {
  if (location === IN_MEMORY) throw badRequest(`'${IN_MEMORY}' is not a directory, and only open() accepts it`)
  const refusal = (remedy: string) =>
    badRequest(`the location must be the path of a directory, not ${inspect(location)}${remedy}`)
  if (location instanceof URL && location.protocol === 'file:') checkLocation(location.href)
  if (typeof location !== 'string' || location === '') throw refusal('')
  if (/^file:/i.test(location)) throw refusal('; convert it with fileURLToPath() from node:url')
  if (/^~([/\\]|$)/.test(location)) throw refusal('; only a shell expands "~", so write out the home directory')
}
