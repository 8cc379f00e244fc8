import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { readRepository } from '../checks/repository.ts'
import { mutants } from './mutants.ts'

// The bug bank is slow. These tests quickly find mutants that no longer match the sources.

const { packages } = readRepository(fileURLToPath(new URL('../..', import.meta.url)))
const testFiles = packages
  .flatMap(({ directory, files }) => files.map(({ path }) => `packages/${directory}/${path}`))
  .filter((path) => path.endsWith('.test.ts'))
const read = (path: string) => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8')

test.each(mutants)('$name changes exactly one place', ({ file, find, put }) => {
  expect(read(file).split(find).length).toBe(2)
  expect(put).not.toBe(find)
})

test.each(mutants)('$name names an existing test', ({ test: prefix, title }) => {
  const matches = testFiles.filter((path) => path.startsWith(prefix))
  expect(matches, `no test file matches ${prefix}`).not.toEqual([])
  if (title !== undefined)
    expect(
      matches.some((path) => read(path).includes(title)),
      `no test is named "${title}"`,
    ).toBe(true)
})

test('mutant names are unique', () => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length)
})
