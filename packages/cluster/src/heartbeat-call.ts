import type { NodeId, Term } from '@cordillera/base'
import { type Descriptor, encodeDescriptor, spanContains } from '@cordillera/ranges'
import { defineCall, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { LoadSplit } from './rules/cluster-picture.js'

export interface RangeBeat {
  readonly descriptor: Descriptor
  readonly term: Term
  readonly bytes: number
  /** False: who leads it has done so for too short a time; until it is known, the load that was told before counts. */
  readonly isLoadKnown: boolean
  readonly readsPerSec: number
  readonly writesPerSec: number
  /** The most requests a second of the last minutes. */
  readonly loadMaxPerSec: number
  /** How long the range has been what it is. */
  readonly unchangedMs: number
  /** Nodes whose replica lacks too much to lead. */
  readonly behind: readonly NodeId[]
  /** See `RangePicture`. A key lies strictly inside of the range. */
  readonly loadSplit?: LoadSplit
}

export interface Heartbeat {
  /** Counts up by one; of one start of one node. */
  readonly sequence: number
  /** Every range that the node leads is in it. */
  readonly isFull: boolean
  readonly ranges: readonly RangeBeat[]
  /**
   * The load of all ranges that the node leads, as a multiple of what it has told of them. Small changes of a range are not told, but
   * when a whole cluster becomes busier they are no small change of a node.
   */
  readonly loadDrift: number
}

const { amount } = schema

/** A heartbeat can list thousands of ranges, so each travels as a tuple without member names. */
const rangeBeat = v.pipe(
  v.tuple([
    schema.descriptor,
    v.tuple([amount, amount, amount, amount, amount, amount]),
    v.boolean(),
    v.array(schema.id),
    v.nullish(v.object({ kind: v.picklist(['key', 'one-hot-key']), key: v.string() })),
  ]),
  v.transform(([descriptor, figures, isLoadKnown, behind, loadSplit]): RangeBeat => {
    const [term, bytes, readsPerSec, writesPerSec, loadMaxPerSec, unchangedMs] = figures
    const beat = { descriptor, term, bytes, isLoadKnown, readsPerSec, writesPerSec, loadMaxPerSec, unchangedMs, behind }
    return loadSplit ? { ...beat, loadSplit } : beat
  }),
  v.check(hasValidSplit),
)

function encodeRangeBeat(beat: RangeBeat): unknown {
  const figures = [beat.term, beat.bytes, beat.readsPerSec, beat.writesPerSec, beat.loadMaxPerSec, beat.unchangedMs]
  return [encodeDescriptor(beat.descriptor), figures, beat.isLoadKnown, beat.behind, beat.loadSplit]
}

function hasValidSplit({ descriptor, loadSplit }: RangeBeat): boolean {
  if (loadSplit === undefined) return true
  return spanContains(descriptor, loadSplit.key) && (loadSplit.kind !== 'key' || loadSplit.key !== descriptor.start)
}

/** A node reports to the placement driver, and learns its membership and settings in return. */
export const HEARTBEAT = defineCall({
  name: 'heartbeat',
  request: v.object({
    sequence: schema.count,
    isFull: v.boolean(),
    ranges: v.array(rangeBeat),
    loadDrift: v.pipe(amount, v.finite()),
  }),
  encodeRequest: (heartbeat) => ({ ...heartbeat, ranges: heartbeat.ranges.map(encodeRangeBeat) }),
  reply: v.object({
    /** The next heartbeat must list every range. */
    resync: v.boolean(),
    membership: v.string(),
    /** Missing until the driver has read them. The node then keeps its current settings. */
    settings: v.optional(v.object({ rangeSplitLoadPerSec: amount, snapshotBytesPerSecMax: amount })),
  }),
})

export type HeartbeatAnswer = Infer<typeof HEARTBEAT.reply>
