import type { NodeId } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { Calls } from '@cordillera/rpc'
import type { OpenedParts } from './opened-parts.js'
import { ReplicatedIndexes } from './replicated-indexes.js'
import { IntentGossip } from './store/intent-gossip.js'
import type { RosterFile } from './store/replica-roster.js'
import { SpaceMeter } from './store/space-meter.js'
import { StoreGossip } from './store/store-gossip.js'

export interface StoreUpkeepDeps extends Pick<OpenedParts, 'config' | 'platform' | 'stateStore' | 'log'> {
  readonly roster: RosterFile
  readonly calls: Calls
  readonly replicas: Replicas
  nodes(): readonly NodeId[]
  isClosed(): boolean
}

/** Looks after the open store: measures its space, trims its log, and tells peers how it is doing. */
export class StoreUpkeep {
  readonly storeGossip: StoreGossip
  readonly intentGossip: IntentGossip
  readonly replicatedIndexes: ReplicatedIndexes
  readonly space: SpaceMeter
  readonly #deps: StoreUpkeepDeps

  constructor(deps: StoreUpkeepDeps) {
    const { config, platform, stateStore, calls, replicas, nodes, isClosed } = deps
    const { storeMonitor } = replicas
    this.#deps = deps
    this.storeGossip = new StoreGossip({ calls, nodes, storeMonitor })
    this.intentGossip = new IntentGossip({ calls, nodes, replicas })
    this.replicatedIndexes = new ReplicatedIndexes(calls, replicas)
    const { cleaner } = stateStore
    this.space = new SpaceMeter({ config, platform, logger: platform.logger, storeMonitor, cleaner, isClosed })
  }

  onSecond(): void {
    const { roster, stateStore, log, replicas } = this.#deps
    const { storeMonitor } = replicas
    roster.onSecond(stateStore.replicaRecords)
    // On a full disk, the log could not get its space back.
    if (!storeMonitor.isShort) log.shrinkIfQuiet()
    if (storeMonitor.isCramped && storeMonitor.canFlush) log.freeUnneeded()
  }

  onLinkUp(node: NodeId): void {
    this.#deps.replicas.storeMonitor.forgetPeer(node)
    this.storeGossip.onLinkUp(node)
    this.intentGossip.onLinkUp(node)
  }

  close(): void {
    this.#deps.roster.close()
  }
}
