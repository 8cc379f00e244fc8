import type { NodeId } from '@cordillera/base'
import type { MultiRaftHost } from '@cordillera/replicas'
import type { RpcEndpoint } from '@cordillera/rpc'
import type { OpenedParts } from './opened-parts.js'
import { ReplicatedIndexGossip } from './replicated-index-gossip.js'
import { DiskSpaceMeter } from './store/disk-space-meter.js'
import { IntentMemoryGossip } from './store/intent-memory-gossip.js'
import type { ReplicaListFile } from './store/replica-list-file.js'
import { StoreHealthGossip } from './store/store-health-gossip.js'

export interface StoreMaintenanceDeps extends Pick<OpenedParts, 'config' | 'platform' | 'stateStore' | 'log'> {
  readonly replicaList: ReplicaListFile
  readonly rpc: RpcEndpoint
  readonly replicas: MultiRaftHost
  nodes(): readonly NodeId[]
  isClosed(): boolean
}

/** Looks after the open store: measures its space, trims its log, and tells peers how it is doing. */
export class StoreMaintenance {
  readonly storeGossip: StoreHealthGossip
  readonly intentGossip: IntentMemoryGossip
  readonly indexGossip: ReplicatedIndexGossip
  readonly space: DiskSpaceMeter
  readonly #deps: StoreMaintenanceDeps

  constructor(deps: StoreMaintenanceDeps) {
    const { config, platform, stateStore, rpc, replicas, nodes, isClosed } = deps
    const { storeMonitor } = replicas
    this.#deps = deps
    this.storeGossip = new StoreHealthGossip({ rpc, nodes, storeMonitor })
    this.intentGossip = new IntentMemoryGossip({ rpc, nodes, replicas })
    this.indexGossip = new ReplicatedIndexGossip(rpc, replicas)
    const { garbageCollector } = stateStore
    this.space = new DiskSpaceMeter({
      config,
      platform,
      logger: platform.logger,
      storeMonitor,
      garbageCollector,
      isClosed,
    })
  }

  onSecond(): void {
    const { replicaList, stateStore, log, replicas } = this.#deps
    const { storeMonitor } = replicas
    replicaList.onSecond(stateStore.replicaRecords)
    // On a full disk, the log could not get its space back.
    if (!storeMonitor.isShort) log.shrinkIfQuiet()
    if (storeMonitor.isCramped && storeMonitor.canFlush) log.freeUnneeded()
  }

  close(): void {
    this.#deps.replicaList.close()
  }
}
