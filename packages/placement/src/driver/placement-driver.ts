import { CordilleraError, type NodeId } from '@cordillera/base'
import { HEARTBEAT, type Heartbeat, type HeartbeatAnswer } from '../heartbeats/heartbeat-rpc.js'
import { OperatorBuilder } from '../operators/operator-builder.js'
import { ActivePlacementDriver, type OnOperatorDone, type PlacementDriverDeps } from './active-placement-driver.js'
import { NodeOutageHistory } from './node-outage-history.js'

export const NOT_HERE = 'the placement driver is not on this node, or has just started'

/**
 * Exists on every node, and runs an {@link ActivePlacementDriver} while the node leads the system
 * range.
 *
 * It does the scheduling of TiKV's PD, but runs inside a node instead of in a separate cluster.
 */
export class PlacementDriver {
  readonly builder: OperatorBuilder
  onDone: OnOperatorDone = () => {}
  readonly #deps: PlacementDriverDeps
  readonly #outages = new NodeOutageHistory()
  #isLeading = false
  #active: ActivePlacementDriver | undefined

  constructor(deps: PlacementDriverDeps) {
    this.#deps = deps
    this.builder = new OperatorBuilder({ ...deps, membershipOf: (nodeId) => this.active.membershipOf(nodeId) })
    deps.rpc.handle(HEARTBEAT, (heartbeat, from) => this.onHeartbeat(from, heartbeat))
  }

  /** Throws `UNAVAILABLE` unless this node leads and has loaded the operators. */
  get active(): ActivePlacementDriver {
    if (!this.#active?.isLoaded) throw new CordilleraError('UNAVAILABLE', { detail: NOT_HERE })
    return this.#active
  }

  /** Undefined unless the driver is active here. It may not have loaded the operators yet. */
  get current(): ActivePlacementDriver | undefined {
    return this.#active
  }

  onLeading(): void {
    this.onLeadingEnded()
    this.#isLeading = true
    if (!this.#deps.isStandalone) this.#activate()
  }

  onLeadingEnded(): void {
    this.#isLeading = false
    this.#active?.close()
    this.#active = undefined
  }

  onHeartbeat(nodeId: NodeId, heartbeat: Heartbeat): HeartbeatAnswer {
    if (!this.#isLeading) throw new CordilleraError('UNAVAILABLE', { detail: NOT_HERE })
    return this.#activate().onHeartbeat(nodeId, heartbeat)
  }

  /** Call about once a second. */
  onRound(): void {
    const { members, rpc, clock } = this.#deps
    this.#outages.observe(members.nodeIds(), (nodeId) => rpc.canReach(nodeId), clock.now())
    if (this.#active?.isLoaded) this.#active.onRound()
  }

  decommissioned(): NodeId[] {
    return this.#active?.decommissioned() ?? []
  }

  #activate(): ActivePlacementDriver {
    this.#active ??= new ActivePlacementDriver(this.#deps, this.builder, this.#outages, (...done) =>
      this.onDone(...done),
    )
    return this.#active
  }
}
