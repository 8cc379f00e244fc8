import { access, constants } from 'node:fs/promises'
import { hostname } from 'node:os'
import {
  CordilleraError,
  type Diagnosis,
  type ErrorCode,
  type Finding,
  finding,
  hasCode,
  ignoreCoded,
  localDiagnosis,
  mebibytes,
  tryAdviceAfterBug,
  worstFirst,
} from '@cordillera/base'
import { type LastFailure, readIdentity, tryOutOfMemory } from '@cordillera/node'
import { defaultReserveBytes } from '@cordillera/replicas'
import {
  FileSystemDisk,
  failureOf,
  holdsDatabase,
  type LastExit,
  LastExitFile,
  listSiblingStores,
  type Owner,
  readMemoryKills,
  storePath,
  tryReadOwner,
} from '@cordillera/runtime'
import type { ApiClient } from '../http/api-client.js'
import { examineCluster } from './examine-cluster.js'

const ACCEPT_DAMAGE =
  'if other nodes have a majority of every range, replace this node. Otherwise restore a backup to a new path (see docs/backup.md). Only if you have no backup and accept the loss: start once with --accept-damage'
const RESTART = 'check the disk (dmesg), then start the node again. It repairs itself from other replicas if it can'
const REPLACE = 'if the other nodes are healthy, move this directory aside and start an empty node with --join'
const REMEDIES: Partial<Record<ErrorCode, string>> = {
  DISK_FAILED: 'check the disk (dmesg, df -h), then start the node again',
  DISK_FULL: 'free space on the disk, then start the node again',
  LOG_DAMAGED: ACCEPT_DAMAGE,
  STATE_DAMAGED: ACCEPT_DAMAGE,
  CONFIG_INVALID: 'correct the flags, then start the node again',
}

/**
 * Says why the node of a data directory is not running, or asks it if it is. This writes nothing
 * and takes no lock, so it cannot get in the way of a restart.
 */
export async function examineDirectory(path: string, client: ApiClient): Promise<Diagnosis> {
  if (!(await holdsDatabase(path))) {
    const detail = `${path} is not a data directory; pass the same --data as to cordillera start`
    throw new CordilleraError('DIRECTORY_INVALID', { detail })
  }
  const disk = FileSystemDisk.forReading(path)
  const findings: Finding[] = []
  const identity = await readIdentity(disk).catch((error) => {
    // A disk that cannot be read is a finding. A user who may not read it is not.
    if (error.code === 'EACCES' || error.code === 'EPERM') throw forbidden(path, error)
    if (error.syscall === undefined) ignoreCoded(error)
    const title = 'The node cannot start'
    findings.push(finding({ code: 'STORE_STOPPED', severity: 'critical', title, cause: error.message, next: REPLACE }))
  })
  const owner = await tryReadOwner(path)
  const stores = [0, ...(await listSiblingStores(path))]
  const kills = await Promise.all(stores.map((index) => tryFindKills(path, index)))
  const killed = kills.filter((one) => one !== undefined)
  if (owner === undefined || !isRunning(owner)) {
    const exit = await readLastExit(path, owner)
    const failure = failureOf(exit)
    if (failure !== undefined) findings.push(failed(failure, exit))
    else if (kills[0]?.severity !== 'critical') findings.push(notRunning(exit, owner?.host))
    findings.push(...(await siblingFailures(path)))
    if (identity && identity.phase !== 'founded') findings.push(NEVER_JOINED)
  } else if (owner.http !== '') {
    const diagnosis = await examineCluster(client.at(owner.http)).catch((error) => {
      // A refusal, such as for a missing certificate, does not mean that the node is frozen.
      if (!hasCode(error, 'UNAVAILABLE') && !hasCode(error, 'OUTCOME_UNKNOWN')) throw error
      return undefined
    })
    if (diagnosis !== undefined) return withKills(diagnosis, killed)
    findings.push(unresponsive(owner.pid, owner.http))
  }
  if (await isReadOnly(path)) findings.push(readOnly(path))
  const freeBytes = await disk.freeBytes()
  if (freeBytes < defaultReserveBytes(await disk.sizeBytes())) findings.push(diskFull(path, freeBytes))
  const nodes = identity && 'nodeId' in identity ? [identity.nodeId] : []
  return localDiagnosis(Date.now(), [...findings.map((one) => ({ ...one, nodes })), ...killed])
}

/** A process that is killed while it starts leaves the exit of an earlier one in the file. */
async function readLastExit(path: string, owner: Owner | undefined): Promise<LastExit> {
  const exit = await new LastExitFile(path).read()
  return owner !== undefined && exit.at !== undefined && exit.at < owner.started ? {} : exit
}

/**
 * Critical if a kill ended the last run of this store. A running store is examined too, because one
 * that keeps dying may be starting right now.
 */
async function tryFindKills(path: string, index: number): Promise<Finding | undefined> {
  const store = index === 0 ? path : storePath(path, index)
  const owner = await tryReadOwner(store)
  const { kills, endedLastRun } = await readMemoryKills(store, owner !== undefined && isRunning(owner))
  const found = tryOutOfMemory(index === 0 ? 'The node' : `Process ${index}`, kills, Date.now())
  if (found === undefined) return undefined
  const identity = await readIdentity(FileSystemDisk.forReading(store)).catch(() => undefined)
  const nodes = identity && 'nodeId' in identity ? [identity.nodeId] : []
  if (!endedLastRun) return { ...found, nodes }
  // Nothing records when the last kill happened.
  return { ...found, nodes, severity: 'critical', since: kills.agoMs.length > 1 ? found.since : null }
}

/** Adds the kills of stores that could not report their own. */
function withKills(diagnosis: Diagnosis, kills: readonly Finding[]): Diagnosis {
  const reported = diagnosis.findings.flatMap(({ code, nodes }) => (code === 'OUT_OF_MEMORY' ? nodes : []))
  const missing = kills.filter(({ nodes }) => !nodes.some((nodeId) => reported.includes(nodeId)))
  return missing.length === 0 ? diagnosis : { ...diagnosis, findings: worstFirst([...diagnosis.findings, ...missing]) }
}

/** If a later process cannot start, the first one shuts down without a fault of its own. */
async function siblingFailures(path: string): Promise<Finding[]> {
  const findings: Finding[] = []
  for (const index of await listSiblingStores(path)) {
    const store = storePath(path, index)
    const exit = await readLastExit(store, await tryReadOwner(store))
    const failure = failureOf(exit)
    if (failure !== undefined)
      findings.push({ ...failed(failure, exit), title: `Process ${index} stopped after a fault` })
  }
  return findings
}

function forbidden(path: string, cause: Error): CordilleraError {
  const detail = `this user cannot read ${path}; run the command as the user that runs the node`
  return new CordilleraError('DIRECTORY_INVALID', { detail, cause })
}

function isReadOnly(path: string): Promise<boolean> {
  return access(path, constants.W_OK).then(
    () => false,
    (error) => error.code === 'EROFS',
  )
}

function readOnly(path: string): Finding {
  return finding({
    code: 'STORE_STOPPED',
    severity: 'critical',
    title: 'The disk is read-only',
    cause: `The file system of ${path} is mounted read-only. The kernel does that after a disk error.`,
    next: 'check the disk (dmesg, fsck), mount it for writing, then start the node again',
  })
}

function isRunning({ pid, host }: Owner): boolean {
  try {
    // In a new container, this command may have the id that the node had.
    return host === hostname() && pid !== process.pid && process.kill(pid, 0)
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM'
  }
}

function failed({ at, code, detail }: LastFailure, { event }: LastExit): Finding {
  const remedy =
    REMEDIES[code as ErrorCode] ??
    tryAdviceAfterBug(code) ??
    'remove the cause, then start the node again; its log has the details'
  return finding({
    code: 'STORE_STOPPED',
    severity: 'critical',
    title: 'The node stopped after a fault',
    cause: `${code}: ${detail}`,
    // Only a failed start shows that damage is beyond repair.
    next: remedy === ACCEPT_DAMAGE && event !== 'start-failed' ? RESTART : remedy,
    since: at,
  })
}

/** `host` comes from the owner file, which a clean stop removes. */
function notRunning({ at, startedAt }: LastExit, host: string | undefined): Finding {
  const common = { code: 'NODE_DOWN', title: 'The node is not running on this machine' } as const
  if (host === undefined || (at !== undefined && startedAt === undefined)) {
    const cause = 'It shut down, and recorded no fault. Only a start verifies its files.'
    // A start with a wrong flag or variable ends before it can write to the directory.
    const next =
      'start it with the same flags. If that fails, its log says why (journalctl -u cordillera, kubectl logs)'
    return finding({ ...common, severity: 'info', cause, next, since: at ?? null })
  }
  return finding({
    ...common,
    severity: 'warning',
    cause: `It recorded no exit on ${host}. This happens after kill -9, a lack of memory, a power loss or a failed disk.`,
    next: 'look at the end of its log and at dmesg, then start it with the same flags',
  })
}

function unresponsive(pid: number, http: string): Finding {
  return finding({
    code: 'NODE_DOWN',
    severity: 'warning',
    title: 'The node does not answer',
    cause: `Process ${pid} exists, but there is no answer at ${http}. After a start, it may verify its data first.`,
    next: `see whether it is frozen or waits for its disk: ps -o stat,cmd -p ${pid}`,
  })
}

function diskFull(path: string, freeBytes: number): Finding {
  return finding({
    code: 'DISK_FULL',
    severity: 'critical',
    title: 'The disk is nearly full',
    cause: `${mebibytes(freeBytes)} is free, which is less than the default of --disk-reserve-mib.`,
    next: `free space on the disk of ${path}, or enlarge it. Never delete files in log/ or state/`,
  })
}

const NEVER_JOINED = finding({
  code: 'NOT_JOINED',
  severity: 'warning',
  title: 'The node has never joined a cluster',
  cause: 'It was still waiting for other nodes when it stopped.',
  next: 'start it and run this command again, to see what each address answers',
})
