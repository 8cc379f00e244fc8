import { flagOf, resolveSettings, settingNames, startSettings } from '@cordillera/runtime'
import { expect, test } from 'vitest'
import { splitMemberOptions } from './member-node.js'
import { cacheSizesOf } from './memory-options.js'

test('the sizes of classic-level raise the default, and memoryMiB overrides them', () => {
  const sizes = { cacheSize: 100 << 20, writeBufferSize: 10 << 20 }
  expect(
    [{}, { cacheSize: 0 }, sizes, { memoryMiB: 16, ...sizes }].map((options) => cacheSizesOf(options).memoryMiB),
  ).toEqual([16, 16, 120, 16])
  for (const memoryMiB of [0, 20.5, 64 << 20]) expect(() => cacheSizesOf({ memoryMiB })).toThrow('from 16 to')
  expect(() => cacheSizesOf({ cacheSize: -1 })).toThrow('"cacheSize"')
})

test('memoryMiB alone opens no ports, and reaches a member', () => {
  expect(splitMemberOptions('data', { memoryMiB: 64 }).isMember).toBe(false)
  expect(splitMemberOptions('data', { memoryMiB: 64, init: true })).toMatchObject({
    isMember: true,
    config: { memoryMiB: 64 },
  })
})

test('a server takes the setting from a flag, a variable or a file', () => {
  expect(flagOf('memoryMiB')).toBe('--memory-mib')
  for (const source of [
    { flags: { memoryMib: '99' } },
    { environment: { CORDILLERA_MEMORY_MIB: '99' } },
    { file: { memoryMiB: 99 } },
  ]) {
    expect(
      resolveSettings(startSettings, { flags: {}, environment: {}, file: {}, ...source }, settingNames).memoryMiB,
    ).toBe(99)
  }
})
