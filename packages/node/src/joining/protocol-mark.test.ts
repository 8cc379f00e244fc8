import { expect, it } from 'vitest'
import { checkMark } from './protocol-mark.js'

it('accepts earlier protocols, and later releases of a known protocol', () => {
  expect(() => checkMark({ protocol: 1, release: '0.1.0' }, { name: '0.4.0', newest: 3 })).not.toThrow()
  expect(() => checkMark({ protocol: 3, release: '0.4.1' }, { name: '0.4.0', newest: 3 })).not.toThrow()
})

it('refuses a later protocol, and names the release to start', () => {
  expect(() => checkMark({ protocol: 3, release: '0.4.0' }, { name: '0.2.0', newest: 2 })).toThrow(
    'written by 0.4.0; this is 0.2.0. Start 0.4.0',
  )
})

it('leaves the directory of a development build to development builds', () => {
  const mark = { protocol: 2, release: '0.2.0-dev.7' }
  expect(() => checkMark(mark, { name: '0.2.0', newest: 2 })).toThrow(
    expect.objectContaining({ code: 'DIRECTORY_INVALID' }),
  )
  expect(() => checkMark(mark, { name: '0.2.0-dev.8', newest: 2 })).not.toThrow()
})
