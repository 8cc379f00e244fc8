import { expect, test } from 'vitest'
import { readFlags } from './flags.ts'

const options = { rounds: { default: 5, quick: 1 }, via: { default: 'http' }, down: { default: false }, only: {} }
const read = (...args: string[]) => readFlags('name', options, args)

test('an option has the type of its default', () => {
  expect(read()).toMatchObject({ rounds: 5, via: 'http', down: false, only: undefined, quick: false })
  expect(read('--rounds', '0', '--via', '7', '--down')).toMatchObject({ rounds: 0, via: '7', down: true })
  expect(() => read('--rounds', 'many')).toThrow('--rounds must be a number')
})

test('--quick changes defaults, but not explicit values', () => {
  expect(read('--quick')).toMatchObject({ rounds: 1, via: 'http' })
  expect(read('--quick', '--rounds', '3').rounds).toBe(3)
})

test('accepts positional arguments only if the usage has them', () => {
  expect(readFlags('name DIR…', options, ['a', 'b']).positionals).toEqual(['a', 'b'])
  expect(() => read('a')).toThrow()
})

test('refuses a word that is not among the choices', () => {
  const choices = { via: { listOf: ['a', 'b'], default: '' }, order: { oneOf: ['up', 'down'], default: 'up' } }
  expect(readFlags('name', choices, [])).toMatchObject({ via: [], order: 'up' })
  expect(readFlags('name', choices, ['--via', 'b,a']).via).toEqual(['b', 'a'])
  expect(() => readFlags('name', choices, ['--via', 'a,c'])).toThrow('--via takes only a, b')
  expect(() => readFlags('name', choices, ['--order', 'up,down'])).toThrow('--order takes only')
})
