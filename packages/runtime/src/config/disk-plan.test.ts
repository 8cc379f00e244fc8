import { expect, it } from 'vitest'
import { planDisk } from './disk-plan.js'
import { planMemory } from './memory-plan.js'

const MIB = 2 ** 20
const MACHINE = { bytes: 8_192 * MIB, heapBytes: 2_048 * MIB }

it.each([16, 64, 500, 512, 4_096])('the reserve, the log and the memtables leave most of %i MiB', (volumeMiB) => {
  const disk = planDisk(volumeMiB * MIB)
  const { state } = planMemory({ memoryMiB: 256 }, MACHINE, disk)
  expect(disk.reserveBytes + 6 * disk.log.grownSegmentBytes + state.memoryBytesMax).toBeLessThan((volumeMiB * MIB) / 4)
})

it.each([16_384 * MIB, Number.POSITIVE_INFINITY])('a volume of %d bytes limits nothing', (volumeBytes) => {
  const disk = planDisk(volumeBytes)
  expect(disk).toMatchObject({ reserveBytes: 256 * MIB, log: { logBytesMax: 2_048 * MIB } })
  expect(disk.log.grownSegmentBytes).toBeGreaterThanOrEqual(64 * MIB)
  expect(planMemory({ memoryMiB: 1_024 }, MACHINE, disk).state).toEqual({ memoryBytesMax: 512 * MIB })
})

it('a given reserve is honoured, even one of 0', () => {
  expect([0, 300 * MIB].map((bytes) => planDisk(64 * MIB, bytes).reserveBytes)).toEqual([0, 300 * MIB])
})
