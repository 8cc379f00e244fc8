import { CordilleraError } from '@cordillera/base'
import { expect, test } from 'vitest'
import { etcdError, Status, toEtcdError } from './errors.js'

// Clients match both the status and the text against `rpctypes` in etcd's sources.
test.each([
  ['VALUE_TOO_LARGE', 3, 'request is too large'],
  ['PERMISSION_DENIED', 7, 'permission denied'],
  ['OVERLOADED', 8, 'too many requests'],
  ['DISK_FULL', 8, 'mvcc: database space exceeded'],
  ['SNAPSHOT_EXPIRED', 11, 'mvcc: required revision has been compacted'],
  ['COMPACTED', 11, 'mvcc: required revision has been compacted'],
  ['UNAVAILABLE', 14, 'request timed out'],
  ['OUTCOME_UNKNOWN', 14, 'request timed out'],
  ['TRANSACTION_CONFLICT', 14, 'request timed out'],
  ['CLOSED', 14, 'server stopped'],
  ['UNAUTHENTICATED', 16, 'invalid auth token'],
] as const)('%s becomes the status %i, "%s"', (engineCode, code, text) => {
  const cause = new CordilleraError(engineCode)
  expect(toEtcdError(cause)).toMatchObject({ code, message: `etcdserver: ${text}`, cause })
})

test.each([
  ['BAD_REQUEST', Status.INVALID_ARGUMENT],
  ['KEY_TOO_LARGE', Status.INVALID_ARGUMENT],
  ['BATCH_TOO_LARGE', Status.RESOURCE_EXHAUSTED],
  ['STATE_DAMAGED', Status.UNAVAILABLE],
] as const)('%s keeps its message, because etcd has no such error', (engineCode, code) => {
  const cause = new CordilleraError(engineCode)
  expect(toEtcdError(cause)).toMatchObject({ code, message: `cordillera: ${cause.message}` })
})

test.each([new TypeError('secret'), 'secret', new CordilleraError('VERSION_MISMATCH', { detail: 'secret' })])(
  'an unexpected failure tells the client nothing, and keeps its cause for the log: %s',
  (cause) => {
    const error = toEtcdError(cause)
    expect(error).toMatchObject({ code: Status.INTERNAL, cause })
    expect(error.message).not.toContain('secret')
  },
)

test('an error is translated only once', () => {
  const error = etcdError('leaseNotFound')
  expect(toEtcdError(error)).toBe(error)
})
