import { CordilleraError } from '@cordillera/base'
import { DEFAULT_SETTINGS } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import {
  changeSettings,
  checkSettings,
  hasChoices,
  readChosenSettings,
  readSettings,
  restoredOver,
  SETTINGS_KEY,
} from './cluster-settings.js'

function tableWith(stored: unknown) {
  const table = {
    stored,
    get: async () => ({ key: SETTINGS_KEY, version: 1, value: table.stored }),
    put: async (_key: string, value: unknown) => {
      table.stored = value
      return 1
    },
  }
  return table
}

it('stores only the chosen settings, even one that equals its default', async () => {
  const table = tableWith({})
  const chosen = { movesPerNodeMax: 4, replicas: DEFAULT_SETTINGS.replicas }
  expect(await changeSettings(table, chosen)).toEqual({ ...DEFAULT_SETTINGS, ...chosen })
  expect(table.stored).toEqual(chosen)
})

it('a reset forgets the choice, and keeps those of a later release', async () => {
  const table = tableWith({ leadersIn: 'zone=a', replicas: 5, later: 1 })
  expect(await changeSettings(table, { leadersIn: null })).toEqual({ ...DEFAULT_SETTINGS, replicas: 5 })
  expect(table.stored).toEqual({ replicas: 5, later: 1 })
  expect(await readChosenSettings(table)).toEqual({ replicas: 5 })
})

it('checks what a change expects again if another one comes between its read and its write', async () => {
  const table = tableWith({ movesPerNodeMax: 7 })
  const overtaken = {
    ...table,
    put: async () => {
      table.stored = { movesPerNodeMax: 9 }
      throw new CordilleraError('VERSION_MISMATCH')
    },
  }
  await expect(changeSettings(overtaken, { movesPerNodeMax: 4 }, { movesPerNodeMax: 7 })).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('movesPerNodeMax is now 9 instead of 7'),
  })
  await changeSettings(table, { movesPerNodeMax: 4 }, { movesPerNodeMax: 9, replicas: DEFAULT_SETTINGS.replicas })
  expect(table.stored).toEqual({ movesPerNodeMax: 4 })
})

it('refuses a reset whose default contradicts a chosen size', async () => {
  const table = tableWith({ rangeSplitBytes: 1 << 20, rangeMergeBytes: 0 })
  await expect(changeSettings(table, { rangeMergeBytes: null })).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  await changeSettings(table, { rangeMergeBytes: null, rangeSplitBytes: null })
  expect(table.stored).toEqual({})
})

it('a size that contradicts the default of a later release blocks neither other changes nor a restore', async () => {
  for (const earlier of [{ rangeSplitBytes: 1 << 20 }, { rangeMergeBytes: 1 << 30 }]) {
    expect(await changeSettings(tableWith(earlier), { replicas: 5 })).toMatchObject({ ...earlier, replicas: 5 })
    expect(checkSettings(earlier)).toEqual(earlier)
  }
  const contradiction = { rangeSplitBytes: 1 << 20, rangeMergeBytes: 1 << 30 }
  expect(() => checkSettings(contradiction)).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
})

it('a restore adds no setting of its own, and may overwrite settings that were all reset', () => {
  expect(restoredOver(undefined, { replicas: 5, rebalancePausedUntilMs: 7 })).toEqual({ replicas: 5 })
  expect([null, {}, { rebalancePausedUntilMs: 7 }, { replicas: 3 }].map(hasChoices)).toEqual([
    false,
    false,
    false,
    true,
  ])
})

it('a restore keeps leadersIn, and refuses a malformed one', () => {
  expect(checkSettings({ leadersIn: 'zone=a zone=b' })).toEqual({ leadersIn: 'zone=a zone=b' })
  expect(() => checkSettings({ leadersIn: 'zone' })).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
})

it.each([
  [2, 3],
  [4, 3],
  [6, 5],
  [8, 7],
])('%i replicas in a stored row or a backup mean %i', async (even, replicas) => {
  const stored = { replicas: even }
  expect(await readSettings(tableWith(stored))).toMatchObject({ replicas })
  expect(await readChosenSettings(tableWith(stored))).toEqual({ replicas })
  expect(await changeSettings(tableWith(stored), { movesPerNodeMax: 4 })).toMatchObject({ replicas })
  expect(restoredOver(undefined, checkSettings(stored))).toEqual({ replicas })
})

it('a restore never goes down to one replica', () => {
  const backup = { replicas: 1, movesPerNodeMax: 4 }
  expect(restoredOver(undefined, backup)).toEqual({ movesPerNodeMax: 4 })
  for (const replicas of [1, 5]) expect(restoredOver({ replicas }, backup)).toEqual({ ...backup, replicas })
})
