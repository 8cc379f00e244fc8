import type { Host, Message, Program } from '../world/host.js'

/** The content of one log slot. Protocols do not look inside. */
export type Value = string
export const NO_OP: Value = ''

/** The chosen values that one node knows. It is in memory only, and its slots count from 0. */
export interface Log {
  /** The first slot whose value is unknown. */
  readonly firstGap: number
  at(slot: number): Value | undefined
  /** Declares that a value is chosen. Slots may come in any order, and more than once. */
  decide(slot: number, value: Value): void
}

export interface ReplicaHost<M extends Message = Message, R = never> extends Host<M, R> {
  /** The size of a majority. */
  readonly quorum: number
  readonly log: Log
}

/** One node's part in a protocol that replicates a log. */
export interface Replica<M extends Message = Message> extends Program<M> {
  readonly takesWrites: boolean
  /** Requires `takesWrites`. The value may be lost, so clients must retry. */
  propose(value: Value): void
}

export interface Protocol {
  readonly name: string
  start(host: ReplicaHost): Replica
}

/** A ballot of this node above `ballot`. It is `round × nodes + id`, so no other node has it. */
export function ballotAbove(ballot: number, { id, peers }: Pick<Host, 'id' | 'peers'>): number {
  const nodes = peers.length + 1
  return (Math.floor((ballot - id) / nodes) + 1) * nodes + id
}

export interface Chosen {
  readonly kind: 'chosen'
  readonly slot: number
  readonly value: Value
}

/** Tells a peer the chosen values that it lacks. */
export function sendChosen(host: Pick<ReplicaHost<Chosen>, 'log' | 'send'>, to: number, firstGap: number): void {
  for (let slot = firstGap; slot < host.log.firstGap; slot++)
    host.send(to, { kind: 'chosen', slot, value: host.log.at(slot)! })
}
