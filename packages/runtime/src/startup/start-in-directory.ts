import { DIRECTORY_CLOSE_TIMEOUT_MS, DRAIN_TIMEOUT_MS, hasCode, tooManyOpenFiles, waitAtMost } from '@cordillera/base'
import {
  CordilleraNode,
  findUnfinishedRepair,
  forgetRepairReports,
  hasRepairReports,
  type NodeConfig,
  type NodeHealth,
  type NodePlatform,
  restoreProgress,
  trackProgress,
} from '@cordillera/node'
import { busyMeter } from '../platform/available-cores.js'
import { logLinesDropped } from '../platform/non-blocking-log-writer.js'
import { hasSpareDescriptors } from '../platform/spare-descriptors.js'
import { release } from '../version.js'
import type { NodeDirectory } from './data-directory.js'

export interface RunningNode {
  readonly node: CordilleraNode
  /** The node fails if its data directory is deleted, moved or replaced. */
  readonly lossDetector: NodeDirectory['lossDetector']
  /** Finishes pending requests, transfers leaderships, flushes and closes everything. */
  stop(): Promise<void>
}

interface DirectoryConfig extends Omit<NodeConfig, 'scrubMs' | 'release'> {
  /** Wait for the replicas without peers to replay their logs, and fail if they cannot. */
  readonly awaitsReplay?: boolean
  /** This start is part of a repair whose caller reads the reports afterwards. */
  readonly keepsReports?: boolean | undefined
}

/** Damage at rest is rare, and each round reads all data of the node. */
const SCRUB_MS = 24 * 3_600_000
/** Writes to a deleted directory still succeed, so the node must notice soon and stop. */
const DIRECTORY_CHECK_MS = 500

/** The part of startup that servers and standalone nodes share. */
export async function startInDirectory(
  directory: NodeDirectory,
  { awaitsReplay, keepsReports, ...config }: DirectoryConfig,
  platform: Omit<NodePlatform, 'busyMs' | 'sha256' | 'identityDisk' | 'logDisk' | 'openEngine'>,
  Health?: typeof NodeHealth,
): Promise<RunningNode> {
  const { identityDisk, logDisk, lossDetector } = directory
  const knownBatch = await restoreProgress(identityDisk)
  const hasReports = await hasRepairReports(logDisk)
  let onProgress: ((batch: number) => void) | undefined
  const observer = { ...platform.observer, onEntriesDurable: (batch: number) => onProgress?.(batch) }
  const node = await CordilleraNode.start(
    {
      ...config,
      knownBatch,
      unfinishedRepair: await findUnfinishedRepair(logDisk),
      scrubMs: SCRUB_MS,
      release,
    },
    {
      ...platform,
      busyMs: busyMeter(),
      sha256: () => process.getBuiltinModule('node:crypto').createHash('sha256'),
      logLinesDropped,
      observer,
      identityDisk,
      logDisk,
      openEngine: (how) => directory.openEngine(how),
    },
    Health,
  )
  onProgress = await trackProgress(identityDisk, node, knownBatch, platform.logger)
  const checkDirectory = (): void => {
    if (lossDetector.isGone()) node.fail(lossDetector.goneError())
  }
  const checks = node.idleTimers.everyTick(DIRECTORY_CHECK_MS, checkDirectory)
  void node.failed.then(() => checks.cancel())
  const stop = async (): Promise<void> => {
    checks.cancel()
    checkDirectory()
    await node.drain(DRAIN_TIMEOUT_MS)
    // A failed node leaves its files open. Its disk may be stalled, so limit the wait.
    await node.close().finally(() => waitAtMost(platform.clock, DIRECTORY_CLOSE_TIMEOUT_MS, directory.close()))
  }
  try {
    // The node would accept writes, and then wait in its first flush.
    if (directory.waitForResources !== undefined && !hasSpareDescriptors())
      throw tooManyOpenFiles('the database cannot be opened')
    directory.waitForResources?.(true)
    if (awaitsReplay) {
      await node.syncReader.awaitReplay()
      if (hasCode(node.failure, 'STATE_DAMAGED')) throw node.failure
    }
    if (hasReports && !keepsReports) await forgetRepairReports(logDisk)
  } catch (error) {
    await stop().catch(() => {})
    throw error
  }
  return { node, lossDetector, stop }
}
