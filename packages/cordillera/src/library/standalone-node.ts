import { type Clock, CordilleraError, type Logger, silentLogger, waitAtMost } from '@cordillera/base'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import {
  type CacheSizes,
  ClassicLevelEngine,
  DataDirectory,
  type DiskPlan,
  EMBEDDED_MEMORY_MIB,
  hasSpareDescriptors,
  type LogLevel,
  type MemoryPlan,
  type NodeDirectory,
  planDisk,
  planMemory,
  processMemory,
  type RunningNode,
  type SystemClock,
  startInDirectory,
  startWithRepair,
  systemRandom,
  UNLIMITED_DISK,
  volumeBytesAt,
} from '@cordillera/runtime'
import { type Backend, embedNode, keepingAlive, STANDALONE_TIMEOUTS } from './backend.js'
import { loggerOf } from './member-node.js'
import { IpcServerTransport } from './sharing/ipc-server-transport.js'

/** Smaller than a server's, so that a small database stays small. A segment fits any value. */
const LOG = { segmentBytes: 16 << 20, smallSegmentBytes: 256 << 10, prepareAfterMs: 250 }
/** Cleaning limits its own time, but a write may wait for space or descriptors until the node stops. */
const CLEANING_WAIT_MS = 5_000

export interface StandaloneOptions extends Partial<CacheSizes> {
  readonly acceptsDamage?: boolean | undefined
  /** The caller reads the reports of the repairs afterwards. */
  readonly keepsReports?: boolean
  readonly compression?: boolean
  readonly verifiesTables?: boolean
  readonly diskReserveBytes?: number | undefined
  readonly logLevel?: LogLevel
  /** Serve the other processes that open the directory. */
  readonly isShared?: boolean
  readonly skipsSyncs?: boolean
}

/**
 * Starts a single-node cluster that opens no ports. An idle node lets the process exit, which is
 * safe because all acknowledged writes are durable by then.
 */
export async function startStandaloneNode(path: string, options: StandaloneOptions = {}): Promise<Backend> {
  const { acceptsDamage = false, isShared = false, skipsSyncs = false, diskReserveBytes, logLevel = 'silent' } = options
  const logger = await loggerOf(logLevel)
  const disk = planDisk(await volumeBytesAt(path), diskReserveBytes)
  const memory = planMemory({ memoryMiB: EMBEDDED_MEMORY_MIB, ...options }, processMemory(), disk)
  const engine = {
    memory: memory.engine,
    tableBytesMax: disk.tableBytes,
    compression: options.compression,
    verifiesTables: options.verifiesTables,
  }
  const take = (): Promise<NodeDirectory> =>
    DataDirectory.take(path, { http: '', peer: '', isShared }, (state, { mayCreate }) =>
      // There is no other copy, so open what is left. Reads of lost keys fail.
      ClassicLevelEngine.open(state, { mayCreate, toleratesLoss: !acceptsDamage, logger, ...engine }),
    )
  const start = async (clock: SystemClock) =>
    startOnce(await take(), clock, {
      path,
      memory,
      isShared,
      skipsSyncs,
      disk,
      logger,
      keepsReports: options.keepsReports,
    })
  const repair = { path, acceptsDamage, log: LOG }
  const backend = await embedStandalone(async (clock) =>
    cleaningAtStop(await startWithRepair(repair, logger, () => start(clock)), clock),
  )
  await cleanAfterStart(backend)
  if (skipsSyncs) syncBeforeExit(backend.node)
  return { skipsSyncs, ...backend }
}

/** The running nodes that skip syncs. They share one listener, because Node.js warns of many. */
const syncedAtExit = new Set<RunningNode['node']>()

/** The node's timers do not keep the process alive, so it could exit before the next sync. */
function syncBeforeExit(node: RunningNode['node']): void {
  if (syncedAtExit.size === 0) process.on('beforeExit', syncAll)
  syncedAtExit.add(node)
}

/** A sync with nothing to do ends before the event loop turns, and so lets the process exit. */
function syncAll(): void {
  for (const node of syncedAtExit) keepingAlive(node.sync()).catch(() => {})
}

const stopping = new WeakSet<RunningNode['node']>()

/** Commands and scheduled jobs end before any background job begins. */
function cleaningAtStop(running: RunningNode, clock: Clock): RunningNode {
  const { node, lossDetector } = running
  const stop = async (): Promise<void> => {
    stopping.add(node)
    syncedAtExit.delete(node)
    if (syncedAtExit.size === 0) process.off('beforeExit', syncAll)
    if (!lossDetector.isGone() && node.syncReader.pause === undefined) await clean(node, clock, 'beforeClose')
    await running.stop()
  }
  return { node, lossDetector, stop }
}

/**
 * Cleaning needs timestamps, so during the oracle's pause it runs after the start. Writes wait for
 * it, or a series of runs that exit right after their writes would never clean.
 */
async function cleanAfterStart({ node, clock, limiter }: Backend & Pick<RunningNode, 'node'>): Promise<void> {
  const cleanNow = (): Promise<void> => keepingAlive(clean(node, clock, 'afterStart'))
  const { pause } = node.syncReader
  if (pause === undefined) return cleanNow()
  const cleanIfRunning = async (): Promise<void> => {
    await Promise.race([pause.until(pause.bound), node.failed])
    if (!stopping.has(node)) await cleanNow()
  }
  limiter.holdWritesDuring(cleanIfRunning()).catch((error) => node.fail(error))
}

async function clean(node: RunningNode['node'], clock: Clock, when: 'afterStart' | 'beforeClose'): Promise<void> {
  if (node.failure !== undefined || !hasSpareDescriptors()) return
  // A node that fails meanwhile may never answer its own requests.
  await waitAtMost(clock, CLEANING_WAIT_MS, Promise.race([node.operations.shutdownCleaner[when](), node.failed]))
}

export async function embedStandalone(
  start: (clock: SystemClock) => Promise<RunningNode>,
): Promise<Backend & Pick<RunningNode, 'node'>> {
  const backend = await embedNode(start)
  return { isStandalone: true, syncReader: backend.node.syncReader, ...backend }
}

interface StartPlan {
  readonly path: string
  readonly memory: MemoryPlan
  readonly isShared: boolean
  readonly skipsSyncs?: boolean
  readonly disk?: DiskPlan
  readonly logger?: Logger
  readonly keepsReports?: boolean | undefined
}

/** Closes the directory if it fails. */
export async function startOnce(directory: NodeDirectory, clock: SystemClock, plan: StartPlan): Promise<RunningNode> {
  const { store } = defaultMultiRaftLimits
  const { path, memory, isShared, skipsSyncs, disk = UNLIMITED_DISK, logger = silentLogger } = plan
  const transport = new IpcServerTransport(clock, memory.budgetBytes, skipsSyncs)
  let running: RunningNode | undefined
  // There is no other copy, so a write into a deleted file must not be acknowledged.
  const onLogSync = (): void => {
    if (directory.lossDetector.isGone()) running?.node.fail(directory.lossDetector.goneError())
  }
  try {
    running = await startInDirectory(
      directory,
      {
        peerAddress: '',
        httpAddress: '',
        bootstrap: { kind: 'init', nodes: 1, ranges: 1, evidence: 'none', listenMs: 0, addresses: [] },
        locality: '',
        trustsClients: true,
        timeouts: STANDALONE_TIMEOUTS,
        hasIdleMode: true,
        skipsSyncs,
        replicas: {
          ...defaultMultiRaftLimits,
          ...memory.replicas,
          store: { ...store, diskReserveBytes: disk.reserveBytes, isEmbedded: true },
        },
        log: { ...LOG, ...disk.log, cacheBytesMax: memory.logCacheBytes },
        state: memory.state,
        awaitsReplay: true,
        keepsReports: plan.keepsReports,
      },
      { clock, random: systemRandom(), transport, logger, observer: { onLogSync } },
    )
    if ([...running.node.router.descriptors()].every(({ replicas }) => replicas.length <= 1)) {
      if (isShared) transport.share(path, running.node.idleTimers)
      return running
    }
    await running.stop()
    throw new CordilleraError('DIRECTORY_INVALID', {
      detail: `${path} belongs to a larger cluster; set the "peer" option, or use "cordillera start"`,
    })
  } catch (error) {
    await directory.close().catch(() => undefined)
    throw error
  }
}
