import { Buffer } from 'node:buffer'
import { HEADROOM_FROM_BYTES, unpooledCopy } from '@cordillera/base'
import { withoutCancellation } from '../waiting.js'
import { addOf, isCarrier } from './add-operation.js'

/** The members of an operation that this file acts on. All others pass through. */
interface Operation {
  type?: string
  readonly value?: unknown
  readonly encodedValue?: unknown
}

const NOT_IN_PUT_EVENT = ['idempotencyKey', 'ifVersion', 'onVersion', 'while']
const NOT_IN_DEL_EVENT = [...NOT_IN_PUT_EVENT, 'ttl', 'expiresAt']

/** Returns an operation of a `write` event as listeners get it. */
export function forListeners(operation: Operation): object {
  return withoutCancellation(withOwnValue(asWritten(operation)))!
}

/**
 * `abstract-level` copies all options of a call into its `write` event. This leaves out those that
 * would make the `batch` of another database fail, so that a listener can pass the event on.
 */
function asWritten(given: Operation): Operation {
  const operation = isCarrier(given) ? addOf(given) : given
  const names = operation.type === 'del' ? NOT_IN_DEL_EVENT : NOT_IN_PUT_EVENT
  if (!names.some((name) => name in operation)) return operation
  const written = { ...operation }
  for (const name of names) Reflect.deleteProperty(written, name)
  return written
}

/** The store may keep the memory of a large value, so a listener must not get that. */
function withOwnValue(operation: Operation): object {
  const { value, encodedValue } = operation
  if (!Buffer.isBuffer(encodedValue) || encodedValue.length < HEADROOM_FROM_BYTES) return operation
  const copy = unpooledCopy(encodedValue)
  return { ...operation, value: value === encodedValue ? copy : value, encodedValue: copy }
}
