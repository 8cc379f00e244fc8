import { NO_OP, type Value } from '../protocols/replica.js'
import type { Observer } from '../protocols/replicated-state-machine.js'

/**
 * - `durability`: after healing, every node has applied every acknowledged write.
 * - `agreement`: no slot ever gets two values, on any nodes.
 * - `validity`: every chosen value was proposed.
 * - `once`: no node applies a write twice.
 * - `progress`: after healing, a new write succeeds.
 */
export type Property = 'durability' | 'agreement' | 'validity' | 'once' | 'progress'

/** Watches a run from outside. It knows nothing about the protocol. */
export class ConsensusChecker implements Observer {
  /** The first violation of each property. */
  readonly violations = new Map<Property, string>()
  readonly acknowledged = new Set<string>()
  /** The first value that any node decided for each slot. */
  readonly chosen = new Map<number, Value>()
  readonly #proposed = new Set([NO_OP])

  onProposed(value: Value): void {
    this.#proposed.add(value)
  }

  onDecided(node: number, slot: number, value: Value): void {
    const first = this.chosen.get(slot) ?? value
    this.chosen.set(slot, first)
    if (value !== first) this.fail('agreement', `node ${node} chose "${value}" for slot ${slot}, which had "${first}"`)
    if (!this.#proposed.has(value)) this.fail('validity', `node ${node} chose "${value}", which nobody proposed`)
  }

  /** Returns an acknowledged write that is not among `applied`. */
  findMissing(applied: readonly string[]): string | undefined {
    return [...this.acknowledged].find((id) => !applied.includes(id))
  }

  checkFinalState(node: number, applied: readonly string[]): void {
    const missing = this.findMissing(applied)
    if (missing !== undefined) this.fail('durability', `node ${node} lacks the acknowledged write "${missing}"`)
    if (new Set(applied).size < applied.length) this.fail('once', `node ${node} applied a write twice`)
  }

  fail(property: Property, detail: string): void {
    if (!this.violations.has(property)) this.violations.set(property, detail)
  }
}
