import type { RefusedReply } from '@cordillera/rpc'
import { expect, test } from 'vitest'
import type { BatchRoute } from './range-batch.js'
import { diskFull } from './refusals.js'

const REFUSAL: RefusedReply = { kind: 'refused', reason: 'disk-full', leader: 3, descriptors: [] }
const SIZES = { freeBytes: 3 << 20, neededBytes: 5 << 20, reserveBytes: 4 << 20 }

const routeOf = (replicas: number) =>
  ({ rangeId: 2, descriptor: { replicas: Array(replicas) } }) as unknown as BatchRoute

test('the error for a single disk gives the figures and the option, and names no range', () => {
  const error = diskFull({ ...REFUSAL, shortage: { ...SIZES, isEmbedded: true } }, routeOf(1))
  expect(error.message).toMatch(/3 MiB free, and needs 5 MiB.*"diskReserveMiB" \(now 4 MiB\)/)
  expect(error.message).not.toMatch(/range|node/i)
  expect(error.details).toMatchObject({ freeBytes: 3 << 20, neededBytes: 5 << 20 })
})

test("the error in a cluster names the range, and the leader's figures if its disk is among the full ones", () => {
  const { message } = diskFull({ ...REFUSAL, shortage: { ...SIZES, isEmbedded: false } }, routeOf(3))
  expect(message).toMatch(/range 2.*Node 3 has 3 MiB free.*--disk-reserve-mib/)
  expect(diskFull(REFUSAL, routeOf(3)).message).toMatch(/range 2.*cordillera doctor/)
})
