import { PROFILES } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { drawOptions } from '../seed-options.js'
import { readOptions } from './read-options.js'

const drawn = drawOptions(7, 'swarm')

test('accepts drawn options', () => {
  for (const profile of PROFILES) {
    for (let seed = 0; seed < 100; seed++) {
      const options = drawOptions(seed, profile)
      expect(readOptions(JSON.stringify(options))).toEqual(options)
    }
  }
})

test.each([
  ['{', /not JSON/],
  ['null', /must be object/],
  ['{"seed":1}', /must be set/],
  [JSON.stringify({ ...drawn, sed: 1 }), /sed: unknown option/],
  [JSON.stringify({ ...drawn, nodes: '3' }), /nodes: must be integer/],
  [JSON.stringify({ ...drawn, nodes: 0 }), /nodes: must be >= 1/],
  [JSON.stringify({ ...drawn, profile: 'storm' }), /profile/],
  [JSON.stringify({ ...drawn, faults: { ...drawn.faults, frequencies: { storm: 1 } } }), /storm: unknown option/],
  [JSON.stringify({ ...drawn, workload: { ...drawn.workload, hotFraction: 2 } }), /hotFraction: must be <= 1/],
  [JSON.stringify({ ...drawn, bank: { clients: 1, accounts: 1 } }), /accounts: must be >= 3/],
])('refuses %s', (json, message) => {
  expect(() => readOptions(json)).toThrow(message)
})
