import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import { BOUND_BYTES_MAX, decodeDescriptor, PREFIXED_KEY_BYTES_MAX } from '@cordillera/ranges'
import * as v from 'valibot'

// Building blocks for the schemas of calls and stored records.

export const id = v.pipe(v.number(), v.safeInteger(), v.minValue(1))
export const nodeId: v.GenericSchema<NodeId> = id
export const rangeId: v.GenericSchema<RangeId> = id
export const replicaId: v.GenericSchema<ReplicaId> = id
export const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0))
export const amount = v.pipe(v.number(), v.minValue(0))
/** A `Key` has one character for each byte. */
const bytes = v.pipe(v.string(), v.regex(/^[^\u0100-\uffff]*$/))
export const key = v.pipe(bytes, v.maxLength(PREFIXED_KEY_BYTES_MAX))
/** The start or end of a span. `shortenBound` makes a user's bound fit. */
export const bound = v.pipe(bytes, v.maxLength(BOUND_BYTES_MAX))
export const span = v.object({ start: v.string(), end: v.nullable(v.string()) })

/** Reads the output of `encodeDescriptor`. Throws `CORRUPT` if the bytes are damaged. */
export const descriptor = v.pipe(
  v.instance(Uint8Array),
  v.transform((bytes) => decodeDescriptor(bytes)),
)

/** The reply of a call that returns no value. */
export const nothing = v.pipe(
  v.unknown(),
  v.transform((): void => {}),
)
