import { expect, test } from 'vitest'
import type { DoctorInput } from './doctor-input.js'
import { checkZones } from './zone-check.js'

/** Node ids start at 1, and so do range ids. */
function findingsOf(localities: string[], ranges: number[][], decommissioned: number[] = []) {
  const view = {
    registered: localities.map((locality, at) => ({ nodeId: at + 1, locality })),
    descriptors: ranges.map((nodes, at) => ({
      rangeId: at + 1,
      replicas: nodes.map((nodeId) => ({ nodeId, type: 'voter' })),
    })),
    reports: new Map([[1, { membership: 'member', decommissioned }]]),
  }
  return [...checkZones({ view } as unknown as DoctorInput)]
}

const inZones = (names: string): string[] => [...names].map((name) => `region=eu,zone=${name}`)

test('reports the ranges that have their majority in one zone', () => {
  const ranges = [[1, 3, 4], [1, 2, 3], [1], [4, 2, 1]]
  expect(findingsOf(inZones('aabc'), ranges)).toMatchObject([
    { code: 'ZONE_LOSS_UNSAFE', ranges: [2, 4], cause: expect.stringContaining('zone=a.') },
  ])
})

test('five replicas may have two in a zone, but not three', () => {
  expect(findingsOf(inZones('aabbc'), [[1, 2, 3, 4, 5]])).toEqual([])
  expect(findingsOf(inZones('aaabc'), [[1, 2, 3, 4, 5]])).toHaveLength(1)
})

test('a cluster without zones, or with only one left, has no finding', () => {
  expect(findingsOf(['', '', ''], [[1, 2, 3]])).toEqual([])
  expect(findingsOf(inZones('aaab'), [[1, 2, 3]], [4])).toEqual([])
})

test('nodes that all name the same host would not survive its loss', () => {
  expect(findingsOf(Array(3).fill('zone=a,host=w1'), [[1, 2, 3]])).toMatchObject([
    { cause: expect.stringContaining('host=w1.') },
  ])
})
