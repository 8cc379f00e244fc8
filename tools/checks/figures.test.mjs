import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { COMMANDS } from '../../bench/results/commands.mjs'
import { publicationOf, publishedRecords } from '../../bench/scale-out/publication.mjs'

/** Decision records keep the figures of their time, so they are not checked. */
const root = new URL('../../', import.meta.url)
const GUIDES = 'packages/cordillera/docs/'
const guides = readdirSync(new URL(GUIDES, root)).filter((name) => name.endsWith('.md'))
const PAGES = [
  'README.md',
  'bench/README.md',
  'bench/RESULTS.md',
  'packages/cordillera/README.md',
  ...guides.map((name) => GUIDES + name),
]

const read = (path) => readFileSync(new URL(path, root), 'utf8')
const matchesIn = (path, pattern) => Array.from(read(path).matchAll(pattern), ([, match]) => match)
const commandsIn = (path) => matchesIn(path, /npm run bench -- ([^`#\n]*[^`#\s])/g)

const sectionsOf = (path) => read(path).split(/^###? /m)
const titleOf = (section) => section.split('\n')[0]
const commitsOf = (section) => new Set(section.match(/`([0-9a-f]{7,12}|[0-9a-f]{40})`/g))

test('the figures of one section come from one commit', () => {
  for (const section of PAGES.flatMap(sectionsOf))
    expect(commitsOf(section).size, titleOf(section)).toBeLessThanOrEqual(1)
  expect(new Set(publishedRecords().map(({ commit }) => commit)).size).toBe(1)
})

test('each table of results names its commit', () => {
  const hasResults = (section) => /^\|.*\| [*\d]/m.test(section) && /npm run bench|RESULTS\.md/.test(section)
  const sections = PAGES.flatMap(sectionsOf).filter(hasResults)
  expect(sections.length).toBeGreaterThan(0)
  expect(sections.filter((section) => commitsOf(section).size === 0).map(titleOf)).toEqual([])
})

test('the documents name every command that the results run', () => {
  expect(PAGES.flatMap(commandsIn)).toEqual(expect.arrayContaining(COMMANDS))
})

test('the page of results names no other command', () => {
  expect([...COMMANDS, 'results']).toEqual(expect.arrayContaining(commandsIn('bench/RESULTS.md')))
})

test('the table of scale-out follows from its records', () => {
  for (const [path, text] of Object.entries(publicationOf(publishedRecords()))) expect(read(path), path).toBe(text)
})

test("the README's ratios of scaling are those of the page of results", () => {
  const ratios = matchesIn('README.md', /(\| \d\.\d \| \d+ % \|)/g)
  expect(ratios.length).toBeGreaterThan(0)
  for (const ratio of ratios) expect(read('bench/RESULTS.md')).toContain(ratio)
})
