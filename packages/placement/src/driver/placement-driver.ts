import { CordilleraError, type NodeId } from '@cordillera/base'
import { HEARTBEAT, type Heartbeat, type HeartbeatAnswer } from '../heartbeats/heartbeat-call.js'
import { OperatorPlans } from '../operators/operator-plans.js'
import { DriverTerm, type OnDone, type PlacementDriverDeps } from './driver-term.js'
import { Outages } from './outages.js'

export const NOT_HERE = 'the placement driver is not on this node, or has just started'

/** Exists on every node, and runs a {@link DriverTerm} while the node leads the system range. */
export class PlacementDriver {
  readonly plans: OperatorPlans
  onDone: OnDone = () => {}
  readonly #deps: PlacementDriverDeps
  readonly #outages = new Outages()
  #isLeading = false
  #term: DriverTerm | undefined

  constructor(deps: PlacementDriverDeps) {
    this.#deps = deps
    this.plans = new OperatorPlans({ ...deps, membershipOf: (nodeId) => this.term.membershipOf(nodeId) })
    deps.rpc.handle(HEARTBEAT, (heartbeat, from) => this.onHeartbeat(from, heartbeat))
  }

  /** Throws `UNAVAILABLE` unless this node leads and has loaded the operators. */
  get term(): DriverTerm {
    if (!this.#term?.isLoaded) throw new CordilleraError('UNAVAILABLE', { detail: NOT_HERE })
    return this.#term
  }

  /** Undefined unless a term has begun. It may not have loaded the operators yet. */
  get currentTerm(): DriverTerm | undefined {
    return this.#term
  }

  onLeading(): void {
    this.onLeadingEnded()
    this.#isLeading = true
    if (!this.#deps.isStandalone) this.#beginTerm()
  }

  onLeadingEnded(): void {
    this.#isLeading = false
    this.#term?.close()
    this.#term = undefined
  }

  onHeartbeat(nodeId: NodeId, heartbeat: Heartbeat): HeartbeatAnswer {
    if (!this.#isLeading) throw new CordilleraError('UNAVAILABLE', { detail: NOT_HERE })
    return this.#beginTerm().onHeartbeat(nodeId, heartbeat)
  }

  /** Call about once a second. */
  onRound(): void {
    const { members, rpc, clock } = this.#deps
    this.#outages.observe(members.nodeIds(), (nodeId) => rpc.canReach(nodeId), clock.now())
    if (this.#term?.isLoaded) this.#term.onRound()
  }

  decommissioned(): NodeId[] {
    return this.#term?.decommissioned() ?? []
  }

  #beginTerm(): DriverTerm {
    this.#term ??= new DriverTerm(this.#deps, this.plans, this.#outages, (...done) => this.onDone(...done))
    return this.#term
  }
}
