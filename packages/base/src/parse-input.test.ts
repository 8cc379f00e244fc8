import { expect, it } from 'vitest'
import { listOf, oneOf, parseBoolean, readField } from './parse-input.js'

it('reads a boolean in any letter case', () => {
  for (const text of ['true', '1', 'True', 'YES', 'on']) expect(parseBoolean(text), text).toBe(true)
  for (const text of ['false', '0', 'False', 'no', 'OFF']) expect(parseBoolean(text), text).toBe(false)
  for (const text of ['', '2', 'truly', 'not']) expect(() => parseBoolean(text), text).toThrow('true or false')
})

it('returns a choice as the program spells it, and lists the choices in a refusal', () => {
  const parse = oneOf(['table', 'json'])
  expect(listOf(parse)('JSON, Table')).toEqual(['json', 'table'])
  expect(readField('--output', 'js', parse)).toEqual({ problem: '--output must be one of table, json, not "js"' })
})
