import { mkdir, readFile, rm, unlink, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { rename } from '../platform/held-by-others.js'
import { wallMs } from '../platform/host-timers.js'
import { RUN } from './directory-contents.js'

/** How others can reach the owner. The addresses are empty for a standalone node. */
export interface OwnerAddresses {
  readonly http: string
  readonly peer: string
  /** The owner serves other processes through a socket in {@link SHARING}. */
  readonly isShared?: boolean
  /** Set if the owner is one of the processes of `start --processes`. */
  readonly supervisorPid?: number | undefined
}

/** Describes the holder of a directory's lock. The file itself locks nothing, and may be stale. */
export interface Owner extends OwnerAddresses {
  readonly pid: number
  readonly host: string
  readonly started: string
}

const OWNER = join(RUN, 'owner')
export const SHARING = join(RUN, 'sharing')

export async function writeOwner(path: string, addresses: OwnerAddresses): Promise<void> {
  await mkdir(join(path, RUN), { recursive: true, mode: 0o750 })
  const owner: Owner = { pid: process.pid, host: hostname(), started: new Date(wallMs()).toISOString(), ...addresses }
  await writeFile(join(path, `${OWNER}.new`), `${JSON.stringify(owner)}\n`)
  await rename(join(path, `${OWNER}.new`), join(path, OWNER))
}

export async function tryReadOwner(path: string): Promise<Owner | undefined> {
  try {
    const owner = JSON.parse(await readFile(join(path, OWNER), 'utf8'))
    return Number.isSafeInteger(owner.pid) ? owner : undefined
  } catch {
    return undefined
  }
}

/** Also removes the owner's socket. */
export async function removeOwner(path: string): Promise<void> {
  await Promise.allSettled([unlink(join(path, OWNER)), rm(join(path, SHARING), { recursive: true })])
}

export function describeOwner(owner: Owner | undefined): string {
  if (owner === undefined) return 'another process'
  const { host, started, http, peer, isShared } = owner
  // Name the process to stop. A supervised one ignores SIGTERM, and is restarted after SIGKILL.
  const pid = owner.supervisorPid ?? owner.pid
  const embedded = isShared ? 'embedded' : 'embedded and exclusive'
  return `process ${pid} on ${host} (since ${started}, ${peer === '' ? embedded : `HTTP at ${http}, peers at ${peer}`})`
}
