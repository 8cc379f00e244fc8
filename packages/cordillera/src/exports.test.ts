import { expect, it } from 'vitest'
import * as cordillera from './index.js'

it('exports only the reviewed values', () => {
  expect(Object.keys(cordillera).sort()).toEqual([
    'ClassicLevel',
    'Cordillera',
    'CordilleraError',
    'Level',
    'connect',
    'destroy',
    'importLevel',
    'open',
    'repair',
    'restore',
  ])
})

it('throws errors of the exported class', () => {
  const open = () => cordillera.open('unused', { memoryMiB: -1 })
  expect(open).toThrow(cordillera.CordilleraError)
  expect(open).toThrow(expect.objectContaining({ code: 'BAD_REQUEST' satisfies cordillera.ErrorCode }))
})
