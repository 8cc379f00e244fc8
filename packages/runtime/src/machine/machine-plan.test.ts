import { expect, test } from 'vitest'
import { settingNames, startSettings } from '../config/setting-values.js'
import { resolveSettings } from '../config/settings.js'
import { startConfigOf } from '../config/start-config.js'
import { planMachine, siblingConfig } from './machine-plan.js'

function plan(file: object, { cores = 16, memoryGiB = 64, stored = [] as number[] } = {}) {
  const settings = resolveSettings(
    startSettings,
    { flags: {}, environment: {}, file: { data: '/data', ...file } },
    settingNames,
  )
  const { processes = 'auto', memoryMiB } = settings
  return planMachine(
    startConfigOf(settings),
    { processes, memoryMiB },
    { cores, memoryBytes: memoryGiB * 2 ** 30, heapBytes: 2 ** 32 },
    stored,
  )
}

test('auto runs one process per core, as far as the memory allows', () => {
  expect(plan({ processes: 'auto' })).toMatchObject({ count: 16, first: { memoryMiB: 256 } })
  expect(plan({}, { memoryGiB: 2 })).toMatchObject({ count: 4, first: { memoryMiB: 64 } })
  expect(plan({}, { memoryGiB: 0.25 }).count).toBe(1)
  expect(plan({ memoryMiB: 50 })).toMatchObject({ count: 3, first: { memoryMiB: 16 } })
})

test('a process has memory for rows only if its part of the machine is large, and --memory-mib is unset', () => {
  const rowCacheMiB = (...args: Parameters<typeof plan>) => siblingConfig(plan(...args), 2, 7).rowCacheMiB
  expect(rowCacheMiB({ processes: 4 }, { memoryGiB: 12 })).toBe(96)
  expect(rowCacheMiB({ processes: 8 }, { memoryGiB: 12 })).toBeUndefined()
  expect(rowCacheMiB({ processes: 4, memoryMiB: 1000 })).toBeUndefined()
  // This process only runs until its store is empty.
  expect(rowCacheMiB({ processes: 2 }, { stored: [1, 2] })).toBeUndefined()
})

test('a later process has its own store and ports, and joins through the first', () => {
  const flags = {
    processes: 4,
    init: true,
    peer: '0.0.0.0:7100',
    advertise: 'n1:9000',
    tlsDir: '/tls',
    memoryMiB: 1000,
  }
  expect(siblingConfig(plan(flags), 2, 7)).toMatchObject({
    dataPath: '/data/process-2',
    http: { port: 7070 },
    peer: { host: '0.0.0.0', port: 7102 },
    advertise: { host: 'n1', port: 9002 },
    bootstrap: { kind: 'join', addresses: ['n1:9000'] },
    tlsPath: '/tls',
    memoryMiB: 250,
    sibling: { machine: 7, cores: 16 },
  })
})

test('stores beyond the new count still run', () => {
  expect(plan({ processes: 2 }, { stored: [1, 2, 5] }).surplus).toEqual([2, 5])
})

test.each([
  [{ processes: 0 }, 'auto, or a whole number from 1 to 64'],
  [{ processes: 65 }, 'auto, or a whole number from 1 to 64'],
  [{ processes: 4, memoryMiB: 63 }, 'at least 64'],
  [{ peer: '127.0.0.1:0' }, 'choose another --peer'],
  [{ advertise: '127.0.0.1:65521' }, 'choose another --advertise'],
  [{ http: '127.0.0.1:7115' }, '7100 to 7115; choose another --http'],
  [{ join: '127.0.0.1:7100,127.0.0.1:7101' }, '--join names 127.0.0.1:7101'],
])('%j is refused', (flags, message) => {
  expect(() => plan(flags)).toThrow(message)
})
