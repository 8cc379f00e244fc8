declare const flavor: unique symbol
/** Accepts a plain `T` but no other flavor, so that a term cannot be passed as an index. */
export type Flavored<T, Name extends string> = T & { readonly [flavor]?: Name }

/** Starts at 1 and is never reused. */
export type NodeId = Flavored<number, 'NodeId'>
/** Fixed for the life of a range. The system range is 1. */
export type RangeId = Flavored<number, 'RangeId'>
/** Unique across all ranges of the cluster, and never reused. */
export type ReplicaId = Flavored<number, 'ReplicaId'>
/** A Raft term. 0 before the first election. */
export type Term = Flavored<number, 'Term'>
/** A position in a Raft log. The first entry has index 1. */
export type LogIndex = Flavored<number, 'LogIndex'>
/** Counts a node's starts, from 1. It is durable before the node sends anything. */
export type Incarnation = Flavored<number, 'Incarnation'>
/** The version of a value, up to 53 bits. 0 means that the value is absent. */
export type Version = Flavored<number, 'Version'>

/** Clients that use the node protocol pick a random id from here up, above all node ids. */
export const CLIENT_IDS_FROM: NodeId = 2 ** 32

export function isClientId(id: NodeId): boolean {
  return id >= CLIENT_IDS_FROM
}

/** No node, replica or range. */
export const NONE = 0
