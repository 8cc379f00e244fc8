import { expect, it } from 'vitest'
import { checkSettings } from './cluster-settings.js'

it('a restore keeps leadersIn, and refuses a malformed one', () => {
  expect(checkSettings({ leadersIn: 'zone=a zone=b' })).toEqual({ leadersIn: 'zone=a zone=b' })
  expect(() => checkSettings({ leadersIn: 'zone' })).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
})
