import type { NodeId, RangeId, ReplicaId } from '@cordillera/base'
import { decodeDescriptor } from '@cordillera/ranges'
import * as v from 'valibot'

// Building blocks for the schemas of calls and stored records.

export const id = v.pipe(v.number(), v.safeInteger(), v.minValue(1))
export const nodeId: v.GenericSchema<NodeId> = id
export const rangeId: v.GenericSchema<RangeId> = id
export const replicaId: v.GenericSchema<ReplicaId> = id
export const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0))
export const amount = v.pipe(v.number(), v.minValue(0))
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
