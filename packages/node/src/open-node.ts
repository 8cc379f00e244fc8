import { CordilleraError, IdleTimers, LocalProtocolVersion } from '@cordillera/base'
import { UtilizationMeter } from '@cordillera/placement'
import { PeerLinks, refusingHandlers } from '@cordillera/rpc'
import { MultiRaftLog, StateStore } from '@cordillera/storage'
import { isGreeting } from './clients/client-messages.js'
import { isStandalone, type NodeConfig, type NodePlatform } from './config.js'
import { DamageHistory } from './health-stats/damage-history.js'
import { ClusterBootstrap } from './joining/cluster-bootstrap.js'
import { readProtocol } from './joining/identity.js'
import { createInitialReplicas } from './joining/initial-replicas.js'
import { PeerAddressFile } from './joining/peer-address-file.js'
import type { OpenedParts } from './opened-parts.js'
import { LatencyWindow } from './status/latency-window.js'
import { checkLog, interrupted, openState, restoreReplicas } from './store/open-state.js'

/**
 * Opens the store, waits until the node belongs to a cluster, and then calls `build`. If that
 * throws, the log is closed again.
 */
export async function openNode<T>(
  config: NodeConfig,
  given: NodePlatform,
  build: (opened: OpenedParts) => T,
): Promise<T> {
  const damage = await DamageHistory.open(given.identityDisk, given.clock)
  const platform = { ...given, logger: damage.wrap(given.logger) }
  const { clock, logger, transport } = platform
  const bootstrap = new ClusterBootstrap(config, platform)
  const stored = await readProtocol(platform.identityDisk, config.release)
  const protocol = new LocalProtocolVersion(config.release, stored, (raised) => bootstrap.storeProtocol(raised))
  const hashSeed = platform.random.u32()
  const budget = transport.clientBudget?.pool.node
  if (config.unfinishedRepair === 'state') throw interrupted('state')
  // The state database opens first, because it locks the directory.
  const opened = await openState(platform, (engine) =>
    StateStore.open({ engine, disk: platform.logDisk, clock, logger, protocol, hashSeed, budget, ...config.state }),
  )
  const { stateStore } = opened
  const fsyncs = new LatencyWindow()
  const resources = new UtilizationMeter({ clock, busyMs: platform.busyMs })
  const logListeners: OpenedParts['logListeners'] = {}
  const log = await MultiRaftLog.open({
    disk: platform.logDisk,
    clock,
    logger,
    freeBytesMin: () => logListeners.replicas?.storeMonitor.shortBytes ?? config.replicas.store.diskReserveBytes,
    hasPeers: !isStandalone(config),
    syncsRarely: config.skipsSyncs,
    ...config.log,
    onRecovered: (recovered) => checkLog(opened, recovered, config),
    onEntriesDurable: platform.observer?.onEntriesDurable,
    syncObserver: (sample) => {
      fsyncs.add(sample.durationMs)
      resources.onSync(sample.durationMs, sample.bytes)
      logListeners.replicas?.storeMonitor.onSync(sample.durationMs)
      logListeners.space?.onLogWritten(sample.bytes)
      platform.observer?.onLogSync?.(sample)
    },
    onLogBytesMax: (groups) => logListeners.replicas?.retention.onLogBytesMax(groups),
  })
  if (config.skipsSyncs) stateStore.syncLogBeforeWrites(() => log.sync())
  try {
    await restoreReplicas(opened, log)
    // Until the node has an identity, it has no links and only answers other joining nodes.
    const onOneShot = async (body: Uint8Array): Promise<Uint8Array> => {
      if (!isGreeting(body)) return bootstrap.onOneShot(body)
      throw new CordilleraError('UNAVAILABLE', { detail: 'the node does not belong to a cluster yet' })
    }
    const handlers = { ...refusingHandlers, onOneShot, onFatal: () => {} }
    const durableBatch = () => log.durableBatch
    const idleTimers = new IdleTimers(clock)
    const links = new PeerLinks({
      transport,
      clock,
      idleTimers,
      logger,
      handlers,
      protocol,
      durableBatch,
      limits: config.timeouts,
      backlogBytesMax: config.backlogBytesMax,
    })
    await links.start()
    const identity = await bootstrap.run()
    await protocol.raise(bootstrap.protocol)
    await createInitialReplicas({ records: stateStore.replicaRecords, log, bootstrap }, identity)
    const peerFile = new PeerAddressFile(platform.identityDisk, logger)
    const remembered = await peerFile.read()
    return build({
      config,
      platform,
      bootstrap,
      identity,
      protocol,
      idleTimers,
      stateStore,
      log,
      logListeners,
      links,
      fsyncs,
      resources,
      peerFile,
      remembered,
      damage,
    })
  } catch (error) {
    // The log prepares a segment in the background, and would take its closed files for a bad disk.
    await log.close().catch(() => {})
    throw error
  }
}
