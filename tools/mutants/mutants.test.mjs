// @ts-check
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { readRepository } from '../checks/repository.mjs'
import { mutants } from './mutants.mjs'

// The bug bank takes hours. These tests quickly find mutants that no longer match the sources.

const { packages } = readRepository(fileURLToPath(new URL('../..', import.meta.url)))
const testFiles = packages
  .flatMap(({ directory, files }) => files.map(({ path }) => `packages/${directory}/${path}`))
  .filter((path) => path.endsWith('.test.ts'))

test.each(mutants)('$name changes exactly one place', ({ file, find, put }) => {
  const source = readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8')
  expect(source.split(find).length).toBe(2)
  expect(put).not.toBe(find)
})

test.each(mutants)('$name has either a profile or existing tests', ({ profile, test: prefix }) => {
  expect(profile === undefined).toBe(prefix !== undefined)
  if (prefix === undefined) return
  const matches = testFiles.filter((path) => path.startsWith(prefix))
  expect(matches, `no test file matches ${prefix}`).not.toEqual([])
})

test('mutant names are unique', () => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length)
})
